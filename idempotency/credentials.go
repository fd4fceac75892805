package idempotency

import (
	"log/slog"
	"net/http"
	"strings"
)

// shortestToken keeps an account's name, as in a test's "Bearer alice", from counting as a secret.
const shortestToken = 20

// warnOfCredentials logs one warning if Config.Tenant returns the request's credentials instead of their owner.
func (m *Middleware[Tx]) warnOfCredentials(r *http.Request, tenant string) {
	if len(tenant) < shortestToken {
		return
	}
	header := r.Header.Get("Authorization")
	_, token, _ := strings.Cut(header, " ")
	isCredentials := tenant == header || tenant == token
	if isCredentials && !m.warnedOfCredentials.Swap(true) {
		m.cfg.Logger.WarnContext(r.Context(), "idempotency: the tenant is the request's Authorization header, so that secret is stored and logged, "+
			"and a retry with a renewed token runs again: return the account's id instead", slog.String("consumer", m.name))
	}
}
