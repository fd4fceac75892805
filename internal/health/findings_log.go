package health

import (
	"context"
	"log/slog"

	"github.com/ackafter/ackafter/internal/driver"
)

// LogFindings writes one line for each finding. The line begins with attrs.
func LogFindings(ctx context.Context, log *slog.Logger, message string, found []driver.Finding, attrs ...slog.Attr) {
	for _, f := range found {
		level := slog.LevelWarn
		if f.Severity == driver.SeverityInfo {
			level = slog.LevelInfo
		}
		log.LogAttrs(ctx, level, message, append(attrs, //nolint:sloglint // Each caller passes a literal.
			slog.String("code", f.Code), slog.String("severity", string(f.Severity)),
			slog.String("setting", f.Setting), slog.String("value", f.Value),
			slog.String("meaning", f.Meaning), slog.String("advice", f.Advice))...)
	}
}
