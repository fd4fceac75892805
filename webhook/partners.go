package webhook

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/internal/jsontext"
)

// How long each partner may resend an event.
const (
	standardSpan = 76 * time.Hour // of the schedule that the specification recommends
	stripeSpan   = 3 * 24 * time.Hour
	githubSpan   = 3 * 24 * time.Hour // by hand or through the API
	shopifySpan  = 4 * time.Hour
	slackSpan    = 10 * time.Minute
)

// Stripe returns the Verifier for Stripe and for partners with the same scheme: Stripe-Signature, with
// a time and one or more signatures. The event's id is the body's field id, and its time is the field
// created. Deliveries that differ only in pending_webhooks are replays, unless the consumer has an
// inbox.Config.Fingerprint. That works for values up to 999, or up to 17 for a parked event, and costs
// one more database read per delivery.
//
// secrets are the endpoint's signing secrets as Stripe shows them, including "whsec_". During a
// rotation, pass the old and the new one. No secret, an empty one, or one with surrounding white space
// is an error.
//
// Stripe retries for up to 3 days, and an event can be resent by hand for 30. The signature covers the
// time and the body. The field created is precise to the second, or to the millisecond in thin events.
func Stripe(secrets ...string) (Verifier, error) {
	keys, err := texts("stripe", secrets)
	if err != nil {
		return nil, err
	}
	return &scheme{
		partner: "stripe", event: idInBody("id"), span: stripeSpan,
		// Snapshot events have seconds, thin events RFC 3339.
		times: []eventtime.Func{timeInBody("created", eventtime.UnixSeconds), timeInBody("created", eventtime.RFC3339)},
		verify: func(h http.Header, body []byte) error {
			value, err := header(h, "Stripe-Signature")
			if err != nil {
				return err
			}
			at, signatures, err := parseStripe(value)
			if err != nil {
				return err
			}
			if err := signed(keys, signatures, []byte(at), []byte("."), body); err != nil {
				return err
			}
			return checkTime(at)
		},
	}, nil
}

// parseStripe parses "t=1492774577,v1=5257...,v0=6ffb...". It ignores schemes other than v1.
func parseStripe(value string) (at string, signatures [][]byte, _ error) {
	for item := range strings.SplitSeq(value, ",") {
		switch name, v, _ := strings.Cut(strings.TrimSpace(item), "="); {
		case name == "t" && at != "":
			return "", nil, errors.New("the header Stripe-Signature has two timestamps")
		case name == "t":
			at = v
		case name == "v1" && len(signatures) < maxSignatures:
			if s, err := hex.DecodeString(v); err == nil {
				signatures = append(signatures, s)
			}
		}
	}
	if at == "" {
		return "", nil, errors.New("the header Stripe-Signature has no timestamp")
	}
	return at, signatures, nil
}

// GitHub returns the Verifier for GitHub and for partners with the same scheme: X-Hub-Signature-256.
// The event's id is the header X-GitHub-Delivery, which a redelivery keeps. Neither that header nor a
// time is signed, so anyone who captures a request can resend it with another id. If that matters,
// derive the key from the body, for example with keyfunc.BodyHash.
//
// GitHub sends no event time. It sends JSON, or a form whose field payload holds the JSON. Both work;
// see inbox.Handler.
//
// secrets are those in the webhook's settings. During a rotation, pass the old and the new one. No
// secret, an empty one, or one with surrounding white space is an error.
//
// GitHub never retries automatically. An event can be redelivered by hand or through the API for 3
// days, or 7 on Enterprise Server. With a form body, the key function, Tenant, EventTime, Fingerprint
// and a Router get the form first, and the JSON if they fail on it. To get an event time, read a field
// such as pull_request.updated_at with inbox.Config.EventTime and eventtime.OrBroker.
func GitHub(secrets ...string) (Verifier, error) {
	keys, err := texts("github", secrets)
	if err != nil {
		return nil, err
	}
	return &scheme{
		partner: "github", event: idInHeader("X-GitHub-Delivery"), span: githubSpan, maxBody: 25 << 20,
		verify: func(h http.Header, body []byte) error {
			value, err := header(h, "X-Hub-Signature-256")
			if err != nil {
				return err
			}
			return signed(keys, versioned(value, "sha256="), body)
		},
	}, nil
}

// versioned decodes the hexadecimal signature after prefix. It returns nil for any other value.
func versioned(value, prefix string) [][]byte {
	text, ok := strings.CutPrefix(value, prefix)
	s, err := hex.DecodeString(text)
	if !ok || err != nil {
		return nil
	}
	return [][]byte{s}
}

// Shopify returns the Verifier for Shopify: X-Shopify-Hmac-Sha256. The event's id is the header
// X-Shopify-Webhook-Id, which a redelivery keeps. X-Shopify-Event-Id would not do, because all
// webhooks of one action share it. As with GitHub, neither the id nor a time is signed. The event time
// is the header X-Shopify-Triggered-At.
//
// secrets are the app's client secrets. During a rotation, pass the old and the new one. No secret, an
// empty one, or one with surrounding white space is an error.
//
// Shopify retries 8 times in 4 hours.
func Shopify(secrets ...string) (Verifier, error) {
	keys, err := texts("shopify", secrets)
	if err != nil {
		return nil, err
	}
	return &scheme{
		partner: "shopify", event: idInHeader("X-Shopify-Webhook-Id"), span: shopifySpan,
		times: []eventtime.Func{eventtime.Must(eventtime.Header("X-Shopify-Triggered-At", eventtime.RFC3339))},
		verify: func(h http.Header, body []byte) error {
			value, err := header(h, "X-Shopify-Hmac-Sha256")
			if err != nil {
				return err
			}
			s, err := base64.StdEncoding.DecodeString(value)
			if err != nil {
				return errSignature
			}
			return signed(keys, [][]byte{s}, body)
		},
	}, nil
}

// Slack returns the Verifier for Slack's Events API: X-Slack-Signature and X-Slack-Request-Timestamp.
// The event's id is the body's field event_id. The Verifier responds to the url_verification
// challenge. Slack waits three seconds for a response; see Config.StoreFirst. Slash commands and
// interactions are not events, and are refused.
//
// The event time is the field event_time. An app_rate_limited notice has neither field: its id is
// "app_rate_limited:APP:TEAM:MINUTE", and its time is that minute.
//
// secrets are the app's signing secrets. During a rotation, pass the old and the new one. No secret,
// an empty one, or one with surrounding white space is an error.
//
// Slack retries 3 times in about 6 minutes.
func Slack(secrets ...string) (Verifier, error) {
	keys, err := texts("slack", secrets)
	if err != nil {
		return nil, err
	}
	return &scheme{
		partner: "slack", event: slackEvent, span: slackSpan,
		times: []eventtime.Func{timeInBody("event_time", eventtime.UnixSeconds), timeInBody("minute_rate_limited", eventtime.UnixSeconds)},
		verify: func(h http.Header, body []byte) error {
			value, err := header(h, "X-Slack-Signature")
			if err != nil {
				return err
			}
			at, err := header(h, "X-Slack-Request-Timestamp")
			if err != nil {
				return err
			}
			if err := signed(keys, versioned(value, "v0="), []byte("v0:"+at+":"), body); err != nil {
				return err
			}
			return checkTime(at)
		},
	}, nil
}

var slackEventID = idInBody("event_id")

// slackEvent identifies the three types of request of the Events API.
func slackEvent(h http.Header, body []byte) (Event, error) {
	var envelope struct {
		Type, Challenge string
		App             string      `json:"api_app_id"`
		Team            string      `json:"team_id"`
		Minute          json.Number `json:"minute_rate_limited"`
	}
	_ = json.Unmarshal(jsontext.TrimBOM(body), &envelope) // The cases below report what is missing.
	switch envelope.Type {
	case "url_verification":
		return Event{Reply: []byte(envelope.Challenge)}, nil
	case "app_rate_limited":
		if envelope.Team == "" || envelope.Minute == "" {
			return Event{}, errors.New("app_rate_limited needs team_id and minute_rate_limited")
		}
		return Event{ID: strings.Join([]string{envelope.Type, envelope.App, envelope.Team, envelope.Minute.String()}, ":")}, nil
	}
	return slackEventID(h, body)
}
