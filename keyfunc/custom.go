package keyfunc

import "github.com/ackafter/ackafter/broker"

// Custom uses the result of fn as one component, which is validated and escaped like any other. For a
// tuple, Join several Customs. Do not concatenate fields in fn, where ("a-b", "c") and ("a", "b-c")
// can collide.
//
// definition describes what fn does, such as "base32 of the serial number, rev 2". Change it exactly
// when fn starts to return other keys. It is stored as "custom:DEFINITION;v1", with special characters
// escaped by a backslash.
//
// fn must be pure and safe for concurrent use, must not change the message, and should put no values
// into its errors. For an absent key, return or wrap ErrMissing, so that First tries its next
// alternative. Any other error, or a panic, makes the key invalid.
//
// A blank definition, one with control characters, or a nil fn is a construction error; see
// [Validate].
func Custom(definition string, fn func(*broker.Message) (string, error)) Func {
	if rule := checkName(definition); rule != "" {
		return failed(unusable("custom", "", "definition "+rule))
	}
	if fn == nil {
		return failed(unusable("custom", definition, "function must not be nil"))
	}
	return newFunc("custom", customPart{definition: definition, fn: fn})
}

type customPart struct {
	definition string
	fn         func(*broker.Message) (string, error)
}

func (p customPart) appendKey(dst []byte, m *broker.Message) ([]byte, error) {
	key, err := guard("custom", p.definition, func() (string, error) { return p.fn(m) })
	if err != nil {
		return dst, err
	}
	return appendText(dst, "custom", p.definition, key)
}

func (p customPart) text() string { return "custom:" + escapeDefinition(p.definition) }
func (p customPart) arity() int   { return 1 }
