package display

// Held returns the text that tells the user that n retried messages cannot start yet. See operations.BulkResult.Held.
func Held(n int) string {
	return "Still held: " + Plural(int64(n), "message") + ". A retried message waits until the running handler of its lane has ended, " +
		"and then runs, unless that handler has overtaken it. After a crash, that can take as long as the consumer's HandlerTimeout."
}

// Overtaken explains an overtaken dead letter, and says what the operator has to decide.
const Overtaken = "A later message of its lane has run, so a retry could undo that message's work. Retry it if it is safe out of order, or else discard it."
