package primitives

import (
	"runtime"
	"sync"
	"weak"
)

// WeakMap keeps a V for each object of another package, such as a pool or a connection, while the object lives.
// A V must not refer to its object for long, because that keeps both alive. The
// zero value is empty, and safe for concurrent use.
type WeakMap[V any] struct{ values sync.Map }

// WeakValue returns the value for an object, which is the zero V at first.
func WeakValue[K, V any](m *WeakMap[V], object *K) *V {
	key := weak.Make(object)
	value, known := m.values.Load(key)
	if !known {
		value, known = m.values.LoadOrStore(key, new(V))
	}
	if !known {
		runtime.AddCleanup(object, func(key weak.Pointer[K]) { m.values.Delete(key) }, key)
	}
	return value.(*V)
}
