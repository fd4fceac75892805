package idempotency

import (
	"context"
	"log/slog"

	"github.com/ackafter/ackafter/internal/health"
)

// warnOfOtherKeys logs a warning if the stored keys show that Config.Tenant has been added or removed.
func (m *Middleware[Tx]) warnOfOtherKeys(ctx context.Context) {
	form := health.KeyForm{Consumer: m.name}
	switch {
	case m.cfg.Tenant == nil:
		form.Tenants = health.NoTenants
	case m.cfg.MultiTenant:
		form.Tenants = health.OnlyTenants
	default: // Its Tenant may return "".
		return
	}
	if mismatch := form.Glance(ctx, m.store); mismatch != nil {
		m.cfg.Logger.WarnContext(ctx, "idempotency: the form of the keys has changed", slog.Any("error", mismatch))
	}
}
