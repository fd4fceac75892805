// Package handling has what the consumer, the HTTP middleware and pipelines do around a handler: its context, the work after
// its commit, and the locks of concurrent duplicates.
package handling
