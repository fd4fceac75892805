package webhooks

import (
	"crypto/sha512"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

// The errors that VNPay has a code for. The handler returns them in inbox.Permanent, so that the event is kept as a dead letter.
var (
	ErrVNPayUnknownOrder = errors.New("vnpay: the order is unknown")
	ErrVNPayWrongAmount  = errors.New("vnpay: the amount is not that of the order")
)

// VNPay takes the hash secrets of a terminal, for the IPN URL of version 2.1.0. The handler gets the signed fields as a form.
// It has to check the order and its amount, and to return ErrVNPayUnknownOrder or ErrVNPayWrongAmount. With StoreFirst the
// reply comes before the handler, so every stored event gets the RspCode 00.
func VNPay(secrets ...string) (webhook.Verifier, error) {
	// A reference may recur on another day, and a failed payment may have the number 0.
	payment := keyfunc.Form("vnp_TmnCode", "vnp_TxnRef", "vnp_TransactionNo", "vnp_ResponseCode", "vnp_TransactionStatus")
	return webhook.NewVerifier(webhook.Sender{
		Name:      "vnpay",
		Proof:     webhook.HMAC{Field: "query:vnp_SecureHash", Hash: sha512.New, Signed: "{query:vnp_*}", Omit: []string{"vnp_SecureHashType"}},
		Methods:   []string{http.MethodGet},
		ID:        keyfunc.First(keyfunc.Join(payment, keyfunc.Form("vnp_PayDate")), payment),
		Time:      eventtime.OrBroker(eventtime.Must(eventtime.InZone(keyfunc.Form("vnp_PayDate"), "20060102150405", time.FixedZone("ICT", 7*60*60)))),
		ReplyTo:   vnPayReply,
		RetrySpan: time.Hour,
	}, secrets...)
}

// vnPayReply puts the result into the body of a 200. VNPay stops after the codes 00 and 02, and calls again after the others.
func vnPayReply(r webhook.Result) *webhook.Reply {
	reply := func(code, message string) *webhook.Reply {
		return &webhook.Reply{Status: http.StatusOK, ContentType: "application/json", Body: fmt.Sprintf(`{"RspCode":%q,"Message":%q}`, code, message)}
	}
	switch {
	case r.Status == http.StatusMethodNotAllowed:
		return nil
	case r.Status == http.StatusUnauthorized:
		return reply("97", "Invalid signature")
	case r.Outcome == inbox.Replay, r.Outcome == inbox.Conflict:
		return reply("02", "Order already confirmed")
	case errors.Is(r.Err, ErrVNPayUnknownOrder):
		return reply("01", "Order not found")
	case errors.Is(r.Err, ErrVNPayWrongAmount):
		return reply("04", "Invalid amount")
	case r.Err != nil:
		return reply("99", "Unknown error")
	}
	return reply("00", "Confirm Success")
}
