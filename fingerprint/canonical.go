package fingerprint

import (
	"cmp"
	"encoding/binary"
	"slices"
	"unicode/utf8"

	"github.com/ackafter/ackafter/internal/text/jsontext"
)

// reader turns a valid JSON body into a canonical form. Two forms are equal if and only if the values
// are. Strings and names have a length prefix, so that different values cannot collide.
type reader struct {
	body []byte
	only bool // of the paths' fields, not all but them

	form   form   // that is being written
	number []byte // scratch space

	members []member // of the whole body, when it is an object
	matched bool     // a path has led to a field
}

// member is an object's member in canonical form.
type member struct{ name, value []byte }

// maxDepth is how deep values may nest.
const maxDepth = 1000

// The kinds of values.
const (
	kindObject = '{'
	kindArray  = '['
	kindText   = '"'
	kindNumber = '0'
	kindLong   = '#'
)

// value appends the canonical form of the value at i and returns the index behind it. t
// holds the paths from here on.
func (r *reader) value(dst []byte, i int, t *tree, depth int) (_ []byte, next int, _ error) {
	if depth > maxDepth {
		return nil, 0, &fault{rule: "it nests more than 1000 deep"}
	}
	switch c := r.body[i]; c {
	case '{':
		return r.object(dst, i, t, depth)
	case '[':
		return r.array(dst, i, t, depth)
	case '"':
		end, _ := jsontext.SkipString(r.body, i)
		text, rule := unescaped(r.body[i+1 : end-1])
		if rule != "" {
			return nil, 0, &fault{rule: rule}
		}
		return appendSized(append(dst, kindText), text), end, nil
	case 't', 'n':
		return append(dst, c), i + len("true"), nil
	case 'f':
		return append(dst, c), i + len("false"), nil
	}
	end := i
	for end < len(r.body) && isNumber(r.body[end]) {
		end++
	}
	number, rule := jsontext.AppendNumber(r.number[:0], r.body[i:end])
	r.number = number
	if rule != "" {
		return nil, 0, &fault{rule: rule}
	}
	return appendSized(append(dst, kindNumber), number), end, nil
}

func isNumber(c byte) bool {
	return ('0' <= c && c <= '9') || c == '-' || c == '+' || c == '.' || c == 'e' || c == 'E'
}

// unescaped is the text of a JSON string without its quotes.
func unescaped(raw []byte) (_ []byte, rule string) {
	text, rule := jsontext.AppendUnescaped(nil, raw)
	if rule == "" && !utf8.Valid(text) {
		rule = "it is not UTF-8"
	}
	return text, rule
}

func (r *reader) object(dst []byte, i int, t *tree, depth int) (_ []byte, next int, _ error) {
	var members []member
	for i = jsontext.SkipSpace(r.body, i+1); r.body[i] != '}'; {
		end, _ := jsontext.SkipString(r.body, i)
		name, rule := unescaped(r.body[i+1 : end-1])
		if rule != "" {
			return nil, 0, &fault{rule: "a name: " + rule}
		}
		i = jsontext.SkipSpace(r.body, jsontext.SkipSpace(r.body, end)+1)
		within, counts := r.follow(t, name)
		m := member{name: name}
		if counts {
			var err error
			outer := r.form
			r.form = form{start: len(dst)}
			if dst, i, err = r.value(dst, i, within, depth+1); err != nil {
				if f, ok := err.(*fault); ok { //nolint:errorlint // It is never wrapped.
					f.path = append(f.path, string(name))
				}
				return nil, 0, err
			}
			m.value = r.form.memberValue(dst)
			dst = dst[:r.form.start]
			r.form = outer
		} else {
			i = jsontext.SkipValue(r.body, i)
		}
		members = append(members, m)
		i = jsontext.SkipSpace(r.body, i)
		if r.body[i] == ',' {
			i = jsontext.SkipSpace(r.body, i+1)
		}
	}
	slices.SortFunc(members, func(a, b member) int { return cmp.Compare(string(a.name), string(b.name)) })
	for n := 1; n < len(members); n++ {
		if string(members[n].name) == string(members[n-1].name) {
			return nil, 0, &fault{path: []string{string(members[n].name)}, rule: "it is repeated"}
		}
	}
	members = slices.DeleteFunc(members, func(m member) bool { return m.value == nil })
	if depth == 0 {
		r.members = members
	}
	dst = binary.AppendUvarint(append(dst, kindObject), uint64(len(members)))
	for _, m := range members {
		dst = append(appendSized(r.form.spill(dst), m.name), m.value...)
	}
	return dst, i + 1, nil
}

func (r *reader) array(dst []byte, i int, t *tree, depth int) (_ []byte, next int, err error) {
	dst = append(dst, kindArray)
	for i = jsontext.SkipSpace(r.body, i+1); r.body[i] != ']'; {
		if dst, i, err = r.value(append(r.form.spill(dst), ','), i, t, depth+1); err != nil {
			return nil, 0, err
		}
		i = jsontext.SkipSpace(r.body, i)
		if r.body[i] == ',' {
			i = jsontext.SkipSpace(r.body, i+1)
		}
	}
	return append(dst, ']'), i + 1, nil
}

// follow descends to a member, and reports whether it is part of the fingerprint.
func (r *reader) follow(t *tree, name []byte) (within *tree, counts bool) {
	if t == nil || t.leaf {
		return nil, true // No path is concerned any more.
	}
	within = t.next[string(name)]
	switch {
	case within == nil:
		return nil, !r.only
	case within.leaf:
		r.matched = true
		return nil, r.only
	}
	return within, true
}

func appendSized(dst, text []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}
