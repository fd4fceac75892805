package webhooks_test

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/recipes/webhooks"
	"github.com/ackafter/ackafter/webhook"
)

// This file sends each sender's less common kinds of event. Events that share an id in the sender's terms must all run.

func TestTwilioConversations(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Twilio"], false)
	events := []string{
		"EventType=onMessageAdded&MessageSid=IM1&Body=a",
		"EventType=onMessageUpdated&MessageSid=IM1&Body=b&DateUpdated=2026-01-01T00:00:01.000Z",
		"EventType=onMessageUpdated&MessageSid=IM1&Body=c&DateUpdated=2026-01-01T00:00:02.000Z",
		"EventType=onDeliveryUpdated&MessageSid=IM1&DeliveryReceiptSid=DY1&Status=delivered",
		"EventType=onDeliveryUpdated&MessageSid=IM1&DeliveryReceiptSid=DY2&Status=delivered",
		"EventType=onDeliveryUpdated&MessageSid=IM1&DeliveryReceiptSid=DY1&Status=read",
		"EventType=onMessageRemoved&MessageSid=IM1",
		"EventType=onParticipantAdded&ParticipantSid=MB1&DateCreated=2026-01-01T00:00:00.000Z",
	}
	for retry, want := range []string{"200 first_attempt", "200 replay"} {
		for _, event := range events {
			e.postTwilio(fmt.Sprint(event, "&RetryCount=", retry), "", want)
		}
		// Before a message is added it has no id, and a user can send the same text twice.
		for _, token := range []string{"1", "2"} {
			e.postTwilio(fmt.Sprint("EventType=onMessageAdd&Body=yes&RetryCount=", retry), token, want)
		}
	}
	e.wantRows("effects", len(events)+2)
}

func (e *endpoint) postTwilio(form, idempotencyToken, want string) {
	e.Helper()
	signature := twilioSignature(e.secretOf(0), publicURL, must(url.ParseQuery(form)))
	e.post("", form, headers("Content-Type", "application/x-www-form-urlencoded", "X-Twilio-Signature", signature, "I-Twilio-Idempotency-Token", idempotencyToken), want)
}

func (e *endpoint) postMeta(body, want string) {
	e.Helper()
	e.post("", body, metaHeaders(e.deliver(""), body), want)
}

func TestMessengerKinds(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Messenger"], false)
	items := []string{
		`{"timestamp":1767225600000,"message":{"mid":"m1","text":"a"}}`,
		`{"timestamp":1767225600000,"message":{"mid":"m1","is_deleted":true}}`,
		`{"timestamp":1767225600000,"reaction":{"mid":"m1","action":"react"}}`,
		`{"timestamp":1767225600001,"reaction":{"mid":"m1","action":"react"}}`,
		`{"timestamp":1767225600000,"message_edit":{"mid":"m1","num_edit":1}}`,
		`{"timestamp":1767225600000,"postback":{"payload":"<yes>"}}`,
		`{"delivery":{"mids":["m1"],"watermark":1767225600000}}`,
	}
	for i, item := range items {
		e.postMeta(messenger(1767225600000+i, item), "200 first_attempt")
		e.postMeta(messenger(1767225660000+i, item), "200 replay")
	}
	e.postMeta(messenger(1767225720000, strings.Join(items, ", ")), "200 replay")
	e.postMeta(messenger(1767225720000, strings.Replace(items[0], "600000", "720000", 1)), "200 replay")
	for sentAt, want := range []string{"200 first_attempt", "200 replay"} {
		e.postMeta(strings.Replace(messenger(sentAt, items[0]+","+items[2]), "messaging", "standby", 1), want)
	}
	e.wantRows("effects", len(items)+2)
	e.wantRows(fmt.Sprint("effects where at = ", happened.Unix()), len(items)+1)
}

// Only its time tells such an entry from the next change of the same field.
func TestMetaChangesKeepTheirTime(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Meta"], false)
	const entry = `{"id":"7","time":1767225600,"changed_fields":["email"]}`
	e.postMeta(`{"entry":[`+entry+`,`+strings.Replace(entry, "600", "601", 1)+`]}`, "200 first_attempt")
	e.wantRows("effects", 2)
	e.wantRows(fmt.Sprintf("inbox where message_key = 'partner|%x'", sha256.Sum256([]byte(entry))), 1)
}

func TestWhatsAppGroupStatuses(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["WhatsApp"], false)
	body := whatsApp(`"statuses":[{"id":"m1","status":"read","recipient_participant_id":"1"},{"id":"m1","status":"read","recipient_participant_id":"2"},
{"id":"m1","status":"read","recipient_participant_user_id":"US.3"},{"id":"m1","status":"read","recipient_participant_user_id":"US.4"}]`)
	e.postMeta(body, "200 first_attempt")
	e.postMeta(body, "200 replay")
	e.wantRows("effects", 4)
}

func TestWhatsAppEventsStayInProportion(t *testing.T) {
	t.Parallel()
	const count = 300
	var contacts, messages, failures []string
	for i := range count {
		contacts = append(contacts, fmt.Sprintf(`{"wa_id":"%d","profile":{"name":"n%d"}}`, i, i))
		messages = append(messages, fmt.Sprintf(`{"id":"m%d","from":"%d"}`, i, i))
		failures = append(failures, `{"code":131000}`)
	}
	e := newEndpoint(t, senders["WhatsApp"], true)
	members := fmt.Sprintf(`"contacts":[%s],"messages":[%s]`, strings.Join(contacts, ","), strings.Join(messages, ","))
	e.postMeta(whatsApp(members), "200 parked")
	e.wantRows(`inbox_parked where length(body) < 250 and instr(body, '"phone_number_id":"8"')`, count)
	e.wantRows(`inbox_parked where instr(body, '"id":"m7"') and instr(body, '"name":"n7"')`, 1)
	e.postMeta(whatsApp(`"contacts":[`+contacts[7]+`],"messages":[`+messages[7]+`]`), "200 parked")

	e.postMeta(whatsApp(members+`,"errors":[`+strings.Join(failures, ",")+`]`), "200 parked")
	e.wantRows("inbox_parked", count+1)
	e.wantRows("inbox_parked where instr(body, '131000')", 1)
}

func TestHubSpotEventsOfOneAction(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["HubSpot"], false)
	subjects := []string{
		`"objectId":1`, `"objectId":2`, `"objectId":1,"propertyName":"a"`, `"objectId":1,"propertyName":"b"`,
		`"fromObjectId":1,"toObjectId":2`, `"fromObjectId":2,"toObjectId":1`,
	}
	for attempt, want := range []string{"200 first_attempt", "200 replay"} {
		for _, subject := range subjects {
			body := fmt.Sprintf(`[{"eventId":1,"subscriptionId":2,"portalId":3,"occurredAt":1767225600000,"attemptNumber":%d,%s}]`, attempt, subject)
			at := fmt.Sprint(time.Now().UnixMilli())
			signature := inBase64(mac(sha256.New, e.secretOf(0), "POST"+publicURL+body+at))
			e.post("", body, headers("X-HubSpot-Request-Timestamp", at, "X-HubSpot-Signature-v3", signature), want)
		}
	}
}

func TestGitLabLargeEvent(t *testing.T) {
	t.Parallel()
	verifier := must(senders["GitLab"].verifier("secret_0"))
	e := newEndpoint(t, senders["GitLab"], false)
	// On a busy machine, storing 25 MB can outlast the default, after which the response is 503 and the storing goes on.
	handler := must(webhook.Handler(e.consumer, verifier, &webhook.Config{Endpoint: "partner", RespondWithin: time.Minute, Logger: slog.New(slog.DiscardHandler)}))
	for size, want := range map[int]int{25_000_000: http.StatusOK, 25<<20 + 1: http.StatusRequestEntityTooLarge} {
		r := e.proxied("", `{}`+strings.Repeat(" ", size-2), headers("Idempotency-Key", "1"))
		w := httptest.NewRecorder()
		if err := webhook.Sign(r, verifier); err != nil {
			t.Fatal(err)
		}
		if handler.ServeHTTP(w, r); w.Code != want {
			t.Errorf("%d bytes get %d", size, w.Code)
		}
	}
}

func TestMailgunTimestamp(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Mailgun"], false)
	d := e.deliver("1")
	d.signedAt = time.Now().Add(-25 * time.Hour)
	e.send(d, "401")
	d.signedAt = time.Now().Add(-9 * time.Hour)
	e.send(d, "200 first_attempt")
}

func TestLinearResendWithItsFirstTimestamp(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Linear"], false)
	d := e.deliver("1")
	d.signedAt = time.Now().Add(-9 * time.Hour)
	e.send(d, "401")
	d.signedAt = time.Now().Add(-7*time.Hour - time.Minute)
	e.send(d, "200 first_attempt")
	e.send(d, "200 replay")
}

// A field that the signature does not cover would give such an event another hash.
func TestTwilioAddedFields(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Twilio"], false)
	const form = "EventType=onMessageAdded&MessageSid=IM1&Body=a&RetryCount=0"
	h := headers("Content-Type", "application/x-www-form-urlencoded", "X-Twilio-Signature", twilioSignature(e.secretOf(0), publicURL, must(url.ParseQuery(form))))
	e.post("", form, h, "200 first_attempt")
	e.post("", form+"&Body=b", h, "401")
	e.post("", form+"&=", h, "401")
}

func TestVNPayQueries(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["VNPay"], false)
	const fields = "vnp_Amount=100&vnp_OrderInfo=a+b%3A&vnp_PayDate=20260101070000&vnp_ResponseCode=24&vnp_TmnCode=S&vnp_TransactionNo=0&vnp_TransactionStatus=02&vnp_TxnRef=7"
	get := func(query, want string) {
		t.Helper()
		e.post("", query, http.Header{}, want)
	}
	signed := vnPayQuery(e.secretOf(0), fields)
	get(signed, "200 first_attempt")
	get(strings.Replace(signed, "vnp_Amount=100&", "", 1)+"&vnp_Amount=100", "200 replay")
	get(strings.Replace(signed, "a+b%3A", "a%20b:", 1), "200 replay")
	get(signed+"&vnp_SecureHashType=HmacSHA512&vnp_BankTranNo=&VNP_Amount=1", "200 replay") // These are not signed.
	get(signed+"&vnp_Amount=", "401")
	get(signed+"&vnp_BankCode=NCB", "401")
	for _, change := range [][2]string{{"20260101", "20260102"}, {"Code=24", "Code=00"}, {"&vnp_PayDate=20260101070000", ""}} {
		other := strings.Replace(strings.Replace(fields, change[0], change[1], 1), "a+b", "(a)*", 1) // Go would escape these.
		get("shop=1&vnp_BankTranNo=&vnp_SecureHashType=HmacSHA512&"+vnPayQuery(e.secretOf(0), other), "200 first_attempt")
	}
	e.wantRows("effects where body not like '%vnp_SecureHash=%'", 4)
}

func TestMoMoAuthorizedThenCaptured(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["MoMo"], false)
	e.post("", moMo(e.deliver("1"), 9000), headers(), "200 first_attempt")
	e.post("", moMo(e.deliver("1"), 0), headers(), "200 first_attempt")
	e.post("", strings.Replace(moMo(e.deliver("2"), 0), `"extraData":""`, `"extraData":null`, 1), headers(), "200 first_attempt")
}

func TestZaloPayAgreements(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["ZaloPay"], false)
	for _, want := range []string{"200 first_attempt", "200 replay"} {
		for _, status := range []int{1, 4} {
			data := fmt.Sprintf(`{"app_id":7,"app_trans_id":"260101_1","binding_id":"b1","status":%d,"server_time":1767225600}`, status)
			e.post("", zaloPay(e.secretOf(0), data), headers(), want)
		}
	}
	e.wantRows(fmt.Sprint(`effects where body like '{"app_id":7,%' and at = `, happened.Unix()), 2)
}

func TestDiscordPing(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Discord"], false)
	const ping = `{"version":1,"application_id":"7","type":0}`
	if w := e.post("", ping, discordHeaders(e.deliver(""), ping), "200"); w.Header().Get("Content-Type") == "" {
		t.Error("Discord requires a content type")
	}
	e.post("", ping, discordHeaders(e.deliver(""), "other"), "401")
	e.post("", `{"type":1}`, discordHeaders(e.deliver(""), `{"type":1}`), "400")
	e.wantRows("inbox", 0)
}

func TestXeroIntentToReceive(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Xero"], false)
	const intent = `{"events":[],"firstEventSequence":0,"lastEventSequence":0,"entropy":"ABC"}`
	for key, want := range map[string]string{e.secretOf(0): "200", "other": "401"} {
		if w := e.post("", intent, xeroHeaders(key, intent), want); w.Body.Len() > 0 {
			t.Errorf("%s has the body %q", want, w.Body)
		}
	}
}

func TestMicrosoftGraphRequests(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["MicrosoftGraph"], true)
	for _, length := range []int64{0, -1} { // The second is that of a chunked body.
		w := httptest.NewRecorder()
		r := e.proxied("?validationToken=Validation%3A+a+b", "", headers("Content-Type", "text/plain"))
		r.ContentLength = length
		e.handler.ServeHTTP(w, r)
		if got := fmt.Sprint(w.Code, " ", w.Body); got != "200 Validation: a b" {
			t.Error(got)
		}
	}
	const changed, lifecycle = `{"clientState":"secret_0","resource":"me/drive/root"}`, `{"lifecycleEvent":"missed","clientState":"secret_1"}`
	e.post("", `{"value":[`+changed+`,{"resource":"me"}]}`, headers(), "401")
	e.post("", `{"value":[`+changed+`,`+changed+`,`+lifecycle+`]}`, headers(), "200 parked")
	e.wantRows("inbox_parked where instr(body, 'secret') = 0", 3)
}

func TestSendGridEventsWithoutID(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["SendGrid"], false)
	d := e.deliver("")
	e.send(d, "200 first_attempt")
	e.send(d.again(), "200 replay")
	d.amount++
	e.send(d, "200 first_attempt")
	e.send(e.deliver("1"), "200 first_attempt")
	e.wantRows("inbox where message_key = 'partner|1'", 1)
}

func adyenDisputes() sender {
	s := senders["Adyen"]
	s.verifier = webhooks.AdyenDisputes
	return s
}

// All these events have the same signed fields.
func TestAdyenDisputeUpdates(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, adyenDisputes(), false)
	updates := []string{`"disputeStatus":"Pending"`, `"disputeStatus":"Lost"`, `"issuerComments.type":"chargeback"`}
	for _, want := range []string{"200 first_attempt", "200 replay"} {
		for i, update := range append(updates, updates[0]) {
			d := e.deliver("1")
			d.attempt = i / len(updates) // The first status returns with a later eventDate.
			body, h := e.request(d)
			e.post("", strings.Replace(body, `"hmacSignature"`, update+`,"hmacSignature"`, 1), h, want)
		}
	}
	body, h := e.request(e.deliver("1"))
	e.post("", strings.Replace(body, "4711", "4712", 1), h, "401")
	e.wantRows("effects", 4)
	e.wantRows(fmt.Sprint("effects where at = ", happened.Unix()), 3)
}

func (e *endpoint) postAdyen(code, disputeStatus, want string) {
	e.Helper()
	d := e.deliver("1")
	d.kind = code
	body, h := e.request(d)
	e.post("", strings.Replace(body, `"hmacSignature"`, member("disputeStatus", disputeStatus)+`"hmacSignature"`, 1), h, want)
}

func TestAdyenDisputeChangesItsStatus(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Adyen"], false)
	for _, want := range []string{"200 first_attempt", "200 replay"} {
		e.postAdyen("CHARGEBACK", "Pending", want)
		e.postAdyen("CHARGEBACK", "Lost", want)
		e.postAdyen("AUTHORISATION", "", want)
	}
	e.postAdyen("AUTHORISATION", "Lost", "200 replay")
	e.wantRows(`effects where body like '%"disputeStatus"%'`, 2)
	e.wantRows(`inbox where message_key = 'partner|Shop\|1\|AUTHORISATION\|true'`, 1)
}

func TestTwilioGroupConversation(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Twilio"], false)
	const event = "EventType=onConversationAdded&DateCreated=2026-01-01T00:00:00.000Z"
	e.postTwilio(event+"&MessagingBinding.Address=%2B2&MessagingBinding.Address=%2B1", "", "200 first_attempt")
	e.postTwilio(event+"&MessagingBinding.Address=%2B1&MessagingBinding.Address=%2B2", "", "200 replay")
}

func TestMoMoWithAnAddedField(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["MoMo"], false)
	e.post("", `{"currency":"USD",`+moMo(e.deliver("1"), 0)[1:], headers(), "200 first_attempt")
	e.wantRows("effects where body like '%4711%' and body not like '%USD%'", 1)
}

func TestMailgunTokenServesOneEvent(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t, senders["Mailgun"], false)
	body, h := e.request(e.deliver("1"))
	e.post("", body, h, "200 first_attempt")
	e.post("", strings.Replace(body, `"id":"1"`, `"id":"2"`, 1), h, "200 dead")
	e.post("", body, h, "200 replay")
	e.wantRows("effects", 1)
}
