// Package inboxui is a web dashboard for an inbox. It shows each consumer's traffic and backlog, finds
// keys by their beginning, shows a key's history, and can retry or discard dead letters and resolve
// pipeline calls. It presents package inboxadmin, and so works with PostgreSQL and SQLite.
//
// [New] returns an http.Handler. It does no authentication: mount it behind your own. It selects the
// page by the URL's query and ignores the path, so it works under any prefix, with or without
// http.StripPrefix. The pages use no JavaScript and load nothing from other servers.
//
// By default it changes nothing and hides message bodies, headers and results. It always shows keys,
// tenants, lanes and error texts.
package inboxui
