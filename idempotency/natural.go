package idempotency

import (
	"net/http"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstate"
)

// NaturalKey responds with 409 if err is a unique violation. Use it where the data is its own key,
// such as a user's e-mail address. location is the URL of the existing resource, or empty; it is sent
// in the Location header and in the body's member "existing". NaturalKey reports whether it has
// responded, and writes nothing otherwise.
//
//	_, err = tx.Exec(ctx, `insert into users (email) values ($1)`, u.Email)
//	if idempotency.NaturalKey(w, err, "/users/by-email/"+url.PathEscape(u.Email)) {
//		return
//	}
//
// It recognizes the errors of pgx, lib/pq, bun's pgdriver, go-sql-driver/mysql and modernc.org/sqlite.
func NaturalKey(w http.ResponseWriter, err error, location string) bool {
	if !sqlstate.IsUniqueViolation(err) {
		return false
	}
	if location != "" {
		w.Header().Set("Location", location)
	}
	p := newProblem(http.StatusConflict, codeExists, "Resource already exists", "")
	p.Existing = location
	p.write(w, noDocs)
	return true
}

// IfMatch checks that a PATCH or DELETE names the current version in If-Match. Repeating such a
// request changes nothing, even without a key. etag is the current version with its quotes, or empty
// if the resource does not exist. Read it in the same transaction (select ... for update).
//
// Without the header, IfMatch responds with 428. For another version it responds with 412 and the
// current ETag, so that a client can see whether its first attempt succeeded. It reports whether the
// request may continue, and writes nothing in that case.
func IfMatch(w http.ResponseWriter, r *http.Request, etag string) bool {
	wanted := strings.Join(r.Header.Values("If-Match"), ",")
	switch {
	case strings.TrimSpace(wanted) == "":
		newProblem(http.StatusPreconditionRequired, codeVersionMissing, "Missing If-Match header",
			"Send the ETag of the resource in the If-Match header.").write(w, noDocs)
		return false
	case etag != "" && (strings.TrimSpace(wanted) == "*" || hasTag(wanted, etag)):
		return true
	}
	if etag != "" {
		w.Header().Set("ETag", etag)
	}
	newProblem(http.StatusPreconditionFailed, codeVersion, "Resource has changed",
		"Fetch the resource again. If it contains your change, an earlier attempt succeeded.").write(w, noDocs)
	return false
}

// hasTag reports whether a list of entity tags contains etag. The comparison is strong: a weak tag
// matches nothing.
func hasTag(list, etag string) bool {
	for list != "" {
		list = strings.TrimLeft(list, " \t,")
		weak := strings.HasPrefix(list, "W/")
		list = strings.TrimPrefix(list, "W/")
		if !strings.HasPrefix(list, `"`) {
			return false
		}
		end := strings.IndexByte(list[1:], '"')
		if end < 0 {
			return false
		}
		if !weak && list[:end+2] == etag {
			return true
		}
		list = list[end+2:]
	}
	return false
}
