// Package inboxui is a web dashboard for an inbox. It shows each consumer's traffic and backlog, finds
// keys by their beginning, shows a key's history, finds jobs, and can retry or discard dead letters,
// cancel timers and resolve pipeline calls. It presents package inboxadmin, and so works with
// PostgreSQL, MySQL and SQLite.
//
// [New] returns an http.Handler. It serves only the users that Config.User names. It selects the
// page by the URL's query and ignores the path, so it works under any prefix, with or without
// http.StripPrefix. The pages use no JavaScript and load nothing from other servers.
//
// By default it changes nothing and hides message bodies, headers and results. It always shows keys,
// tenants, the ids of messages and timers, and error texts.
//
// # Safety
//
// Actions are POST requests, and http.CrossOriginProtection rejects those from other sites. The
// Content-Security-Policy allows no script, no frame and no other server. Pages escape control
// characters in stored text. They show the first 16 KiB of a body, or 512 bytes of a binary one as
// hex, and offer a parked message's body as a download.
//
// An action changes only the messages that the user has confirmed, and only once. It leaves out messages that have
// failed or were retried since the confirmation. The exception is the discard of a single message that is being
// retried. Actions have no rate limit. Outbox messages can be discarded only by selecting them individually.
//
// Each action logs "inboxui: action started", with the attributes user and action and the selected messages. It then
// logs "inboxui: action finished" or "inboxui: action failed", which add the attribute changed.
//
// # Links and limits
//
// On the page of dead letters, "Since" compares with a message's last failure or change of state, and "Until" with the
// time when it was first parked. A retry or discard of more than 500 messages commits in batches, each with its own
// part of the audit record. In a timeline, duplicates that arrived while a message was parked appear at the time when
// it was handled.
//
// The URL of a key's page is ?view=key&key=KEY, and that of a search is ?view=search&q=TEXT. A time filter takes an
// age, a date, or a time as pages print it. A key of more than 512 bytes can be found by its first 125 bytes, but its
// duplicates can be found only with the full key.
//
// A timeline shows the last error only until the message succeeds. Retrying a dead letter resets
// its number of attempts. A conflict names its differing fields only
// with fingerprint.JSON, Fields or Without. The charts have the limits of
// operations.Admin.Activity, and in a large inbox they omit consumers that only call Store.Claim.
//
// # Load on the database
//
// The dashboard adds no index and no write to the handling of messages, and uses at most two
// connections. The overview reads at most 200,000 rows for each figure, and marks a larger backlog
// with ≥. The page of dead letters reads the newest 200,000 of a state, but a confirmation reads
// the errors of all that it selects. The page of open calls reads all pipeline steps, and may read
// all keys. A search and a key's page read all jobs and parked messages, for at most half of
// Config.Timeout. See inboxadmin.Admin.Search and inboxadmin.Admin.FindJobs.
package inboxui
