package pgsql

// The statements with which the outbox leaves a handler's role and search_path for a moment.
var (
	// ReadIdentity returns the three settings of identity, and then those that SaveSession found. These
	// are empty in a transaction that the inbox has not begun.
	ReadIdentity = `select ` + each(`current_setting('NAME')`, identity) + `, ` +
		each(`case current_setting('ackafter.claimed', true) when 'on' then current_setting('ackafter.session_NAME', true) else '' end`, identity)

	// SetIdentity takes three such values and sets them until the transaction ends.
	SetIdentity = `select ` + each(setTo("$1"), identity[:1]) + `, ` + each(setTo("$2"), identity[1:2]) + `, ` + each(setTo("$3"), identity[2:])
)

func setTo(arg string) string {
	return `case when current_setting('NAME') <> ` + arg + `::text then set_config('NAME', ` + arg + `::text, true) end`
}
