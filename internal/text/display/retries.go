package display

// Held explains operations.BulkResult.Held.
func Held(n int) string {
	return "Still held: " + Plural(int64(n), "message") + ". A retried message waits until the running handler of its lane has ended, " +
		"and then runs without further action. After a crash, that can take as long as the consumer's HandlerTimeout."
}
