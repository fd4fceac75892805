package sqs

import (
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/sqsmessage"
)

// AttributeRest is the message attribute in which a Publisher sends the parts of a message
// that SQS cannot carry. A Source restores them. Its value is a JSON object:
//
//	{"body": "base64", "key": "order 7", "headers": [{"name": "a", "value": "1"}]}
//
// All members are optional. body names the body's encoding: "base64", or "empty" and "nil"
// when the body is a placeholder. key is the message's key if it differs from the group.
// headers lists, in order, the headers that exceed the ten attributes or are not valid
// attributes. A name, value or key that is not text is an object {"base64": "..."}. A nil
// value is null.
//
// Copies of dead letters need this, because they can have any body, any key and more than
// ten headers. Everything that fits stays in its usual place, so other readers can still
// use the queue; an envelope around the whole message would prevent that. A Source always
// trusts the attribute, because its sender could equally send those headers. It never takes
// system attributes such as HeaderGroupID from it.
const AttributeRest = "ackafter-rest"

// placeholder replaces an empty body, which SQS rejects.
const placeholder = "-"

// rest is what AttributeRest holds.
type rest sqsmessage.Rest

func (r *rest) empty() bool { return r.Body == "" && r.Key == nil && len(r.Headers) == 0 }

func restoreRest(m *broker.Message) { sqsmessage.RestoreRest(m) }

func isText(b []byte) bool { return sqsmessage.IsText(b) }

func isSystemHeader(name string) bool { return sqsmessage.IsSystemHeader(name) }
