// Package primitives has small helpers for channels, interfaces and weak references. It knows nothing of the inbox.
package primitives
