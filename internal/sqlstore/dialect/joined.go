package dialect

import "context"

// The rows of Dialect.Definitions that are no SQL.
const (
	GeneratesID = "generates ids"
	CascadesTo  = "cascades to " // precedes the name of a table
)

// ReadTexts runs a query on a session, and returns its first column.
type ReadTexts func(ctx context.Context, query string) ([]string, error)

// Settings is a Dialect whose sessions have settings. The names are those of sqltext.SessionUsage.Settings.
type Settings interface {
	// SaveSetting returns the statement that gives a setting its present value again. That works until the slot's next use.
	SaveSetting(ctx context.Context, read ReadTexts, name string, slot int) (restore string, err error)
}
