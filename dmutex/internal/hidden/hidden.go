// Package hidden gives a public type a field that only package dmutex and its subpackages can
// reach. The field adds no name to the public API.
package hidden

// Field holds a value. A struct embeds it under an unexported alias, and can embed only one.
type Field[T any] struct{ value T }

func (f *Field[T]) field() *T { return &f.value }

// Owner is a pointer to a struct that embeds a Field.
type Owner[T any] interface{ field() *T }

// Of returns a pointer to the value in the Field of owner.
func Of[T any](owner Owner[T]) *T { return owner.field() }

// Methods is embedded like a [Field], but only provides the methods of T's zero value.
type Methods[T any] struct{}

func (Methods[T]) methods(T) {}

// Provider is a struct that embeds Methods. A generic function can infer T from it.
type Provider[T any] interface{ methods(T) }
