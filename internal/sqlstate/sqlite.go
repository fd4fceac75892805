package sqlstate

import (
	"errors"
	"slices"
	"strings"
)

// Result codes of SQLite. The low byte of an extended one is its primary code.
const (
	sqliteNoMemory     = 7
	sqliteIO           = 10
	sqliteFull         = 13
	sqliteCannotOpen   = 14
	sqliteNotADatabase = 26
	sqlitePrimaryKey   = 1555
	sqliteUnique       = 2067
)

// resultCode returns the extended result code of err, whichever package defines its type, or 0.
func resultCode(err error) int {
	var coded interface{ Code() int }
	if !errors.As(err, &coded) {
		return 0
	}
	return coded.Code()
}

func hasResultCode(err error, codes ...int) bool {
	return slices.Contains(codes, resultCode(err)) || slices.Contains(codes, PrimaryResultCode(err))
}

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

// PrimaryResultCode returns the low byte of resultCode.
func PrimaryResultCode(err error) int { return resultCode(err) & 0xff }
