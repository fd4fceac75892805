// Package health has the findings, heartbeats and warnings that consumers, relays, endpoints and the operator's tools share.
// It only observes: no message depends on it.
package health
