package sqlstate

import (
	"reflect"
	"strings"
)

// SQLiteCode returns the extended result code of a SQLite driver's error. It checks the type's
// package, because other errors also have a Code method.
func SQLiteCode(err error) (int, bool) {
	for err != nil {
		if c, ok := err.(interface{ Code() int }); ok && strings.Contains(PackageOf(err), "sqlite") {
			return c.Code(), true
		}
		switch u := err.(type) { //nolint:errorlint // This is a walk along the chain.
		case interface{ Unwrap() error }:
			err = u.Unwrap()
		case interface{ Unwrap() []error }:
			for _, e := range u.Unwrap() {
				if code, ok := SQLiteCode(e); ok {
					return code, true
				}
			}
			return 0, false
		default:
			return 0, false
		}
	}
	return 0, false
}

// PackageOf returns the import path of the package that defines the type of v.
func PackageOf(v any) string {
	t := reflect.TypeOf(v)
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t == nil {
		return ""
	}
	return t.PkgPath()
}
