package webhooks

import (
	"time"

	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/webhook"
)

// Linear takes the webhook's signing secrets. An event is named by its content, which has its time to the millisecond.
// The header Linear-Delivery is not signed, and Linear does not say that a resend keeps it.
func Linear(secrets ...string) (webhook.Verifier, error) {
	const retrySpan = 8 * time.Hour // A resend may keep its first timestamp.
	return webhook.NewVerifier(webhook.Sender{
		Name:        "linear",
		Proof:       webhook.HMAC{Header: "Linear-Signature", TimestampField: "json:webhookTimestamp", MaxAge: retrySpan},
		ID:          webhook.ContentID("webhookTimestamp"),
		Time:        eventtime.Must(eventtime.JSON("createdAt", eventtime.RFC3339)),
		Fingerprint: fingerprint.Must(fingerprint.Without("webhookTimestamp")),
		RetrySpan:   retrySpan,
	}, secrets...)
}
