package lanes

// Put is PutAll for one value.
func (q *Queue[T]) Put(name string, v T, size int) bool {
	return q.PutAll([]Incoming[T]{{Lane: name, Value: v, Size: size}})
}
