package display

// Held explains inboxadmin.BulkResult.Held.
func Held(n int) string {
	return "Still held: " + Plural(int64(n), "message") + ". A retried message waits until the running handler of its lane has ended, " +
		"and then runs without further action. After a crash, or with an instance of release 0.6.0, that can take as long as the consumer's HandlerTimeout."
}

// Unprotected explains inboxadmin.BulkResult.Unprotected.
func Unprotected(n int) string {
	return "Warning: " + Plural(int64(n), "message") + " may run beside a live one of the same lane, because the consumer's running handlers are unknown. " +
		"That needs tables of version 10, the grant on inbox_instances, and instances of release 0.6.0 or later. Until then, pause or stop the consumer during a retry."
}
