package node

// freeList retains objects that are no longer in use, so that a Lock call rarely allocates. The
// zero value is an empty list.
type freeList[T any] []*T

// maxFree bounds the length of a freeList.
const maxFree = 1024

// get returns a retained object or a new one. A retained object still has its previous content.
func (f *freeList[T]) get() *T {
	last := len(*f) - 1
	if last < 0 {
		return new(T)
	}
	object := (*f)[last]
	*f = (*f)[:last]
	return object
}

// put retains an object. The caller may still read the object until the next call of get.
func (f *freeList[T]) put(object *T) {
	if len(*f) < maxFree {
		*f = append(*f, object)
	}
}
