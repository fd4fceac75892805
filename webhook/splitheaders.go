package webhook

import (
	"net/http"
	"slices"
	"strings"
)

// This file undoes what an adapter such as AWS's for Lambda does to a header: it splits the value at each comma, and
// trims the pieces.

// proofHeaders names the headers of a proof that may have commas.
type proofHeaders struct {
	// lists hold signatures. A space after one of their commas has no meaning.
	lists []string
	// values are signed or secret, so only the proof shows whether their commas had a space.
	values []string
}

// isSplit is false if a value still has a comma, because the header was then sent twice.
func isSplit(values []string) bool {
	return len(values) > 1 && !slices.ContainsFunc(values, func(value string) bool { return strings.Contains(value, ",") })
}

// verifyJoined calls verify with the headers as they may have been sent. If it accepts them, r keeps those headers, so
// that the message has the values that the proof has checked.
func (p proofHeaders) verifyJoined(r *http.Request, verify func() error) (err error) {
	received := r.Header
	hasSplit := func(names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return isSplit(received.Values(name)) })
	}
	commas := []string{","}
	switch {
	case hasSplit(p.values):
		commas = append(commas, ", ")
	case !hasSplit(p.lists):
		return verify()
	}
	for _, comma := range commas {
		r.Header = received.Clone()
		join(r.Header, p.lists, ",")
		join(r.Header, p.values, comma)
		if err = verify(); err == nil {
			return nil
		}
	}
	r.Header = received
	return err
}

func join(h http.Header, names []string, comma string) {
	for _, name := range names {
		if values := h.Values(name); isSplit(values) {
			h.Set(name, strings.Join(values, comma))
		}
	}
}
