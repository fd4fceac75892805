package inbox

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/sqlstate"
)

// rejectionGrace is how long a consumer that has never worked waits for the database to
// accept it. A deployment may create the role or the database just after the service starts.
const rejectionGrace = 15 * time.Second

// rejections tracks since when the database has rejected a consumer without interruption.
type rejections struct {
	mu    sync.Mutex
	since time.Time
}

// lasting records an error, and reports whether rejections have outlasted rejectionGrace.
func (r *rejections) lasting(err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !misconfigured(err) {
		r.since = time.Time{}
		return false
	}
	if r.since.IsZero() {
		r.since = time.Now()
	}
	return time.Since(r.since) >= rejectionGrace
}

// misconfigured reports whether a working server rejects the login, the TLS settings, the
// database's name or the inbox's SQL.
func misconfigured(err error) bool {
	switch sqlstate.Equivalent(err) {
	case "28000", "28P01", "3D000", "42501": // login refused, no such database, no privilege
		return true
	case "08P01": // PgBouncer uses this code for outages too, and does not translate its texts.
		return strings.Contains(err.Error(), "authentication failed") || strings.Contains(err.Error(), "no such database") || strings.Contains(err.Error(), "no such user")
	case "":
		if tlsMismatch(err) {
			return true
		}
	}
	const cannotOpen, notADatabase = 14, 26
	code := sqliteCode(err)
	return unsupported(err) || code == cannotOpen || code == notADatabase
}

// tlsMismatch reports whether the server's certificate is not trusted, or the server has no
// TLS although the client requires it. The drivers have no types for the latter; lib/pq and
// pgdriver share a text. pgx lists every attempt, and under sslmode=prefer only the last one
// gives the cause.
func tlsMismatch(err error) bool {
	return errors.As(err, new(x509.UnknownAuthorityError)) || errors.As(err, new(x509.HostnameError)) ||
		strings.HasSuffix(err.Error(), "server refused TLS connection") || strings.HasSuffix(err.Error(), "SSL is not enabled on the server") ||
		strings.HasSuffix(err.Error(), "server does not support TLS")
}

// unsupported reports whether the server lacks a feature, syntax, function or setting.
func unsupported(err error) bool {
	return slices.Contains([]string{"0A000", "42601", "42883", "42704"}, sqlstate.Equivalent(err))
}

// rejectsStatement reports whether the database rejects the inbox's own SQL, as when a privilege or
// a column is missing. No message can cause that.
func rejectsStatement(err error) bool {
	const syntaxOrAccess = "42"
	return strings.HasPrefix(sqlstate.Equivalent(err), syntaxOrAccess) || unsupported(err)
}

// explainForeignStatement adds the remedy to the error of sql.Tx.Stmt. database/sql has no value for that error, and
// returns it without calling the store.
func explainForeignStatement(err error) error {
	const text = "sql: Tx.Stmt: statement from different database used"
	if err == nil || !strings.HasSuffix(fmt.Sprint(err), text) { // Sprint survives a nil pointer in err.
		return err
	}
	return fmt.Errorf("%w: prepare the statement on the handler's transaction", err)
}

// exhausted reports whether the database says that it is out of disk, memory or connections.
func exhausted(err error) bool {
	const noMemory, inputOutput, full = 7, 10, 13
	code := sqliteCode(err)
	return slices.Contains([]string{"53000", "53100", "53200", "53300"}, sqlstate.Equivalent(err)) || code == noMemory || code == inputOutput || code == full
}

// sqliteCode returns the primary result code of an SQLite error, or 0 for another error.
func sqliteCode(err error) int {
	var sqlite interface{ Code() int }
	if !errors.As(err, &sqlite) {
		return 0
	}
	return sqlite.Code() & 0xff
}
