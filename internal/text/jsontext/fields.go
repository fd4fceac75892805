package jsontext

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// lostFields has the result of LostField for each type. The types of an SDK can refer to hundreds of others.
var lostFields sync.Map

// LostField names a field within t whose data JSON drops, or returns "".
func LostField(t reflect.Type) string {
	lost, ok := lostFields.Load(t)
	if !ok {
		lost = findLostField(t, map[reflect.Type]bool{})
		lostFields.Store(t, lost)
	}
	name, _ := lost.(string)
	return name
}

func findLostField(t reflect.Type, seen map[reflect.Type]bool) string {
	if seen[t] || DecodesItself(t) {
		return ""
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return findLostField(t.Elem(), seen)
	case reflect.Struct:
		_, isProtobuf := reflect.PointerTo(t).MethodByName("ProtoReflect") // Its unexported fields are caches.
		for field := range t.Fields() {
			switch {
			case IsEncoded(field):
				if lost := findLostField(field.Type, seen); lost != "" {
					return lost
				}
			case field.Tag.Get("json") == "-", field.Name == "_", isProtobuf:
			case isData(field.Type, nil):
				return "the unexported field " + field.Name + " of " + t.String()
			}
		}
	}
	return ""
}

// CheckDecodable returns an error if t is a struct, or points to one, that stays empty whatever is decoded into it.
func CheckDecodable(t reflect.Type) error {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || hasUnmarshaler(t) || hasEncodedField(t) || LostField(t) == "" {
		return nil
	}
	return fmt.Errorf("%s has only unexported fields, which JSON leaves empty: begin their names with a capital letter", t)
}

func hasEncodedField(t reflect.Type) bool {
	return slices.ContainsFunc(slices.Collect(t.Fields()), IsEncoded)
}

func hasUnmarshaler(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) || pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// IsEncoded reports whether JSON has a field, or the fields that it embeds.
func IsEncoded(field reflect.StructField) bool {
	t := field.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return field.Tag.Get("json") != "-" && (field.IsExported() || field.Anonymous && t.Kind() == reflect.Struct)
}

// DecodesItself reports whether t has its own way to restore its unexported fields. Without exported fields, it also needs
// its own way to encode them.
func DecodesItself(t reflect.Type) bool {
	isOpaque := t.Kind() == reflect.Struct && !hasEncodedField(t)
	return hasUnmarshaler(t) && (EncodesItself(t) || !isOpaque)
}

// EncodesItself reports whether t has its own way to be encoded.
func EncodesItself(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return pointer.Implements(reflect.TypeFor[json.Marshaler]()) || pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// isData reports whether t holds values that a handler could book. It is false for what SDKs keep beside those, such as a
// client, a lock or a marker. outer has the types that contain t.
func isData(t reflect.Type, outer []reflect.Type) bool {
	switch {
	case t.Size() == 0, t.PkgPath() == "sync", strings.HasPrefix(t.PkgPath(), "internal/"):
		return false
	case EncodesItself(t), slices.Contains(outer, t):
		return true
	}
	outer = append(outer, t)
	switch t.Kind() {
	case reflect.Func, reflect.Chan, reflect.UnsafePointer:
		return false
	case reflect.Interface:
		return t.NumMethod() == 0
	case reflect.Map:
		return t.Key().Kind() != reflect.Interface && (t.Elem().Size() == 0 || isData(t.Elem(), outer))
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return isData(t.Elem(), outer)
	case reflect.Struct:
		for field := range t.Fields() {
			if field.Type.Size() > 0 && !isData(field.Type, outer) {
				return false
			}
		}
	}
	return true
}
