package webhooks

import (
	"time"

	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

// Adyen takes the HMAC keys of a standard webhook in JSON. It retries for 30 days, so inbox.Config.Retention must be longer.
// Events with the same eventCode and pspReference are duplicates, also if their unsigned fields differ. So a chargeback
// runs once, and a later one with another disputeStatus does not run. AdyenDisputes receives those.
func Adyen(keys ...string) (webhook.Verifier, error) {
	return webhook.NewVerifier(adyen(), keys...)
}

// AdyenDisputes is for a second standard webhook, with an endpoint of its own, that keeps the state of disputes. Every event
// runs that differs in any field, and so does a duplicate with a new eventDate. Its handler should only store the newest
// state, as webhook.NewerWins does. Book amounts in the handler of Adyen. disputeStatus and eventDate are not signed.
func AdyenDisputes(keys ...string) (webhook.Verifier, error) {
	sender := adyen()
	sender.Name = "adyen disputes"
	sender.ID = webhook.ContentID()
	return webhook.NewVerifier(sender, keys...)
}

func adyen() webhook.Sender {
	return webhook.Sender{
		Name: "adyen",
		Proof: webhook.HMAC{
			Field: "event:additionalData.hmacSignature", Encoding: webhook.Base64, SecretEncoding: webhook.Hex,
			Signed: "{event:pspReference}:{event:originalReference}:{event:merchantAccountCode}:{event:merchantReference}:" +
				"{event:amount.value}:{event:amount.currency}:{event:eventCode}:{event:success}",
			FreeText: "{event:merchantReference}", // No other field has a colon.
		},
		Events:      "notificationItems.NotificationRequestItem",
		ID:          keyfunc.JSON("merchantAccountCode", "pspReference", "eventCode", "success"),
		Time:        eventtime.Must(eventtime.JSON("eventDate", eventtime.RFC3339)),
		Fingerprint: fingerprint.Must(fingerprint.Fields("originalReference", "merchantReference", "amount")),
		Reply:       webhook.Reply{Body: "[accepted]"},
		RetrySpan:   30 * 24 * time.Hour,
	}
}
