package webhooks

import (
	"errors"
	"net/http"
	neturl "net/url"
	"strings"

	"github.com/twilio/twilio-go/client"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

// Twilio takes the account's auth tokens. url is the URL that you gave Twilio, without its query, because a proxy may change
// the request's. A form that repeats a field is rejected, because Twilio's SDK checks only its first value.
func Twilio(url string, tokens ...string) (webhook.Verifier, error) {
	content := keyfunc.Custom("form without RetryCount", func(m *broker.Message) (string, error) { return keyfunc.BodyHash().Key(withoutRetryCount(m)) })
	return webhook.NewVerifier(webhook.Sender{
		Name: "twilio",
		Proof: webhook.ProofFunc(func(r *http.Request, body []byte, token string) (bool, error) {
			if isForm := r.URL.Query().Get("bodySHA256") == ""; isForm && hasUncheckedField(body) {
				return false, errors.New("the form repeats a field, or has one without a name")
			}
			validator := client.NewRequestValidator(token)
			signedURL := strings.TrimSuffix(url+"?"+r.URL.RawQuery, "?")
			return validator.ValidateBody(signedURL, body, r.Header.Get("X-Twilio-Signature")), nil
		}),
		ID: keyfunc.First(
			keyfunc.Form("MessageSid", "MessageStatus"),                    // A sent message has a callback for each status.
			keyfunc.Join(keyfunc.Form("MessageSid", "EventType"), content), // In Conversations, a message has edits and receipts.
			keyfunc.Form("MessageSid"),
			keyfunc.Header("I-Twilio-Idempotency-Token"), // It is not signed.
			keyfunc.Join(keyfunc.Form("EventType", "DateCreated"), content),
		),
		Fingerprint: func(m *broker.Message) ([]byte, error) { return fingerprint.Body()(withoutRetryCount(m)) },
		Reply:       webhook.Reply{ContentType: "text/xml", Body: "<Response/>"},
	}, tokens...)
}

// hasUncheckedField finds what can be added to a form without changing the text that the SDK checks.
func hasUncheckedField(body []byte) bool {
	form, _ := neturl.ParseQuery(string(body)) // The SDK rejects an invalid form.
	for name, values := range form {
		if name == "" || len(values) > 1 {
			return true
		}
	}
	return false
}

// withoutRetryCount removes the field in which Conversations counts the resends of an event.
func withoutRetryCount(m *broker.Message) *broker.Message {
	form, err := neturl.ParseQuery(string(m.Body))
	if err != nil || !form.Has("RetryCount") {
		return m
	}
	form.Del("RetryCount")
	return &broker.Message{Body: []byte(form.Encode())}
}
