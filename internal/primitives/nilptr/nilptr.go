// Package nilptr lets a constructor reject a nil pointer inside an interface, instead of panicking later.
package nilptr

import "reflect"

// Is reports whether v is nil or holds a nil pointer.
func Is(v any) bool {
	r := reflect.ValueOf(v)
	holdsNil := r.Kind() == reflect.Pointer && r.IsNil()
	return v == nil || holdsNil
}
