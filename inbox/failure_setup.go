package inbox

import (
	"crypto/x509"
	"errors"
	"fmt"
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
	state := sqlstate.Equivalent(err)
	switch state {
	case sqlstate.ProtocolViolation: // PgBouncer uses this code for outages too, and does not translate its texts.
		return strings.Contains(err.Error(), "authentication failed") || strings.Contains(err.Error(), "no such database") || strings.Contains(err.Error(), "no such user")
	case "":
		return tlsMismatch(err) || sqlstate.IsUnusableFile(err)
	}
	return sqlstate.RefusesLogin(state) || sqlstate.IsDenied(err) || sqlstate.IsUnsupported(err)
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

// explainForeignStatement adds the remedy to the error of sql.Tx.Stmt. database/sql has no value for that error, and
// returns it without calling the store.
func explainForeignStatement(err error) error {
	const text = "sql: Tx.Stmt: statement from different database used"
	if err == nil || !strings.HasSuffix(fmt.Sprint(err), text) { // Sprint survives a nil pointer in err.
		return err
	}
	return fmt.Errorf("%w: prepare the statement on the handler's transaction", err)
}
