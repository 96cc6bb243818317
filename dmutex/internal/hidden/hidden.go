// Package hidden has the parts of public types that only package dmutex and its subpackages can
// reach. They add no name to the public API, so that no program can crash its node or replace its
// clock by accident.
//
//	public type     hidden value     used by
//	dmutex.Config   Inputs           package lab, to simulate a machine, and proxy.KeepPort
//	dmutex.Remote   *client.Client   package lab, to simulate a caller's machine
//	dmutex.Node     proxy.Target     the HTTP API, through proxy.Of
package hidden

// Field holds a value. A struct embeds it under an unexported alias, and can embed only one.
type Field[T any] struct{ value T }

func (f *Field[T]) field() *T { return &f.value }

// Owner is a pointer to a struct that embeds a Field.
type Owner[T any] interface{ field() *T }

// Pointer returns the address of the value in the Field of owner.
func Pointer[T any](owner Owner[T]) *T { return owner.field() }

// Methods is embedded like a [Field], but only provides the methods of T's zero value.
type Methods[T any] struct{}

func (Methods[T]) methods(T) {}

// Provider is a struct that embeds Methods. A generic function can infer T from it.
type Provider[T any] interface{ methods(T) }
