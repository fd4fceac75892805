package abilities

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
)

// HiddenCode is the code of the finding of Hidden.
const HiddenCode = "store_wrapper"

// Hidden returns a warning if user lacks a capability that a store inside the wrapper has, and else nothing.
// That store is only inspected: without Unwrap, the wrapper has not agreed to calls that bypass it.
func (s *Set) Hidden(user User) []driver.Finding {
	if len(s.missing) == 0 {
		return nil
	}
	inner := storeTypes(reflect.ValueOf(s.store), map[reflect.Value]bool{})
	var off []string
	for _, a := range s.missing {
		hasIt := func(t reflect.Type) bool { return t.Implements(a.iface) }
		if a.users&user != 0 && slices.ContainsFunc(inner, hasIt) {
			off = append(off, a.feature)
		}
	}
	if len(off) == 0 {
		return nil
	}
	return []driver.Finding{{
		Code: HiddenCode, Severity: driver.SeverityWarning, Setting: "store", Value: fmt.Sprintf("%T", s.store),
		Meaning: "A wrapper hides methods of its store, so these are off: " + strings.Join(off, ", ") + ".",
		Advice:  "Give the wrapper a method Unwrap that returns the store, or embed the store's concrete type: see docs/use-it-with.md.",
	}}
}

// storeTypes returns the type of store, and those of the stores in its fields at any depth.
func storeTypes(store reflect.Value, seen map[reflect.Value]bool) []reflect.Type {
	if store.Kind() == reflect.Interface {
		store = store.Elem()
	}
	if !store.IsValid() || seen[store] {
		return nil
	}
	seen[store] = true
	types := []reflect.Type{store.Type()}
	for _, field := range fields(store, isStore) {
		types = append(types, storeTypes(field, seen)...)
	}
	return types
}

func isStore(t reflect.Type) bool {
	type inboxStore interface {
		Register(ctx context.Context, r driver.Registration) error
	}
	return implements[inboxStore](t) || implements[driver.OutboxQueue](t)
}

func implements[I any](t reflect.Type) bool {
	iface := reflect.TypeFor[I]()
	return t.Implements(iface) || reflect.PointerTo(t).Implements(iface)
}

// fields returns the fields of a struct, or of a pointer to one, whose declared type matches.
func fields(v reflect.Value, matches func(reflect.Type) bool) (found []reflect.Value) {
	v = reflect.Indirect(v)
	if v.Kind() != reflect.Struct {
		return nil
	}
	for i := range v.NumField() {
		if field := v.Field(i); matches(field.Type()) {
			found = append(found, field)
		}
	}
	return found
}
