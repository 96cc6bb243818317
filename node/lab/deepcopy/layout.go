package deepcopy

import (
	"fmt"
	"reflect"
	"slices"
	"unsafe"
)

// layout describes where the values of a type refer to other memory.
type layout struct {
	typ        reflect.Type
	size       uintptr
	references []reference
}

// reference is a pointer, a slice, a map or an interface within a type.
type reference struct {
	offset uintptr
	typ    reflect.Type
	kind   reflect.Kind
	elem   *layout // The element type of a pointer or a slice.
}

// sliceHeader is the representation of a slice.
type sliceHeader struct {
	data     unsafe.Pointer
	len, cap int
}

// value returns the reference at an address as a settable value.
func (r *reference) value(at unsafe.Pointer) reflect.Value { return reflect.NewAt(r.typ, at).Elem() }

// target returns the memory that the pointer or the slice at an address refers to.
func (r *reference) target(at unsafe.Pointer) span {
	if r.kind == reflect.Slice {
		s := (*sliceHeader)(at)
		return span{s.data, r.elem, s.len}
	}
	return span{*(*unsafe.Pointer)(at), r.elem, 1}
}

// layoutOf returns the layout of a type, and computes it if necessary.
func (c *Copier) layoutOf(t reflect.Type) *layout {
	l := c.layouts[t]
	if l == nil {
		l = &layout{typ: t, size: t.Size()}
		c.layouts[t] = l // A recursive type finds this entry.
		c.addReferences(l, t, 0)
	}
	return l
}

// addReferences adds the references of the part of l that has the given type and offset.
func (c *Copier) addReferences(l *layout, t reflect.Type, offset uintptr) {
	if slices.Contains(c.immutable, t) {
		return
	}
	switch kind := t.Kind(); kind {
	case reflect.Pointer, reflect.Slice:
		l.references = append(l.references, reference{offset, t, kind, c.layoutOf(t.Elem())})
	case reflect.Map, reflect.Interface:
		l.references = append(l.references, reference{offset, t, kind, nil})
	case reflect.Struct:
		for field := range t.Fields() {
			c.addReferences(l, field.Type, offset+field.Offset)
		}
	case reflect.Array:
		for i := range uintptr(t.Len()) {
			c.addReferences(l, t.Elem(), offset+i*t.Elem().Size())
		}
	case reflect.Func, reflect.Chan, reflect.UnsafePointer:
		panic(fmt.Sprintf("deepcopy: cannot copy a %v", t))
	default:
	}
}
