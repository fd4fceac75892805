// Package webhookfingerprint computes the fingerprints of webhook events whose senders change a body when they repeat it.
//
// Package webhook could normalize a partner's requests on arrival, but that would change the stored
// fingerprints and the bodies that handlers get. So the consumer applies these rules when it
// reads a message. They then also cover RunParked, in a process that has no webhook.Handler.
package webhookfingerprint
