package sqlstate

import (
	"strings"
)

// SQLiteCode returns the extended result code of a SQLite driver's error. It checks the type's
// package, because other errors also have a Code method.
func SQLiteCode(err error) (code int, ok bool) {
	ok = inTree(err, func(err error) bool {
		c, ok := err.(interface{ Code() int })
		ok = ok && strings.Contains(PackageOf(err), "sqlite")
		if ok {
			code = c.Code()
		}
		return ok
	})
	return code, ok
}
