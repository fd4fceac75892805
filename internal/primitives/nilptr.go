package primitives

import "reflect"

// IsNil reports whether v is nil or holds a nil pointer.
func IsNil(v any) bool {
	r := reflect.ValueOf(v)
	holdsNil := r.Kind() == reflect.Pointer && r.IsNil()
	return v == nil || holdsNil
}
