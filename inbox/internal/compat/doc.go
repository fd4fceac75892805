// Package compat holds the rules that exist only to keep stored data and released programs working.
//
// Package webhook could normalize a partner's requests on arrival, but that would change the stored
// fingerprints and the bodies that existing handlers get. So the consumer applies these rules when it
// reads a message. They then also cover RunParked, in a process that has no webhook.Handler and for
// rows that an older release parked.
package compat
