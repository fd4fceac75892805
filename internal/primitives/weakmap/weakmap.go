// Package weakmap keeps state for objects of other packages, such as pools and connections, for as long as they live.
package weakmap

import (
	"runtime"
	"sync"
	"weak"
)

// Map holds a V for each object. A V must not refer to its object for long, because that keeps both alive. The
// zero value is empty, and safe for concurrent use.
type Map[V any] struct{ values sync.Map }

// Of returns the value for an object, which is the zero V at first.
func Of[K, V any](m *Map[V], object *K) *V {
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
