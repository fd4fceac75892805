package keyfunc

import "github.com/ackafter/ackafter/internal/text/jsontext"

// walk finds the values at the paths of a jsonPart in one pass over a body that must be valid
// JSON: it relies on the syntax to stay within the body. It decodes nothing, and skips values
// that are not on a path byte by byte.
//
// It recurses once per step of a path, not per level of the body.
type walk struct {
	body  []byte
	found []span // by step.id; on the caller's stack, so nothing here may escape
}

// fault says that the value at path breaks a rule; the zero value means that no rule is broken.
type fault struct{ path, rule string }

// span is a value's place in the body; end is 0 for a value that is not there.
type span struct{ start, end int }

// value scans the value that starts at i and returns the index after it.
func (w *walk) value(i int, at *step) (int, fault) {
	if len(at.next) == 0 {
		end := jsontext.SkipValue(w.body, i)
		w.found[at.id] = span{start: i, end: end}
		return end, fault{}
	}
	switch c := w.body[i]; {
	case c == 'n' && at.path != "": // Everything below a null is absent.
		return i + len("null"), fault{}
	case c == '{':
		return w.object(i, at)
	case c == '[':
		return w.array(i, at)
	default:
		return i, wrongKind(at, c)
	}
}

func wrongKind(at *step, c byte) fault {
	rule := "is " + describe(c) + ", must be an object"
	if at.path == "" {
		rule = "body " + rule
	}
	return fault{at.path, rule}
}

func (w *walk) object(i int, at *step) (int, fault) {
	i = jsontext.SkipSpace(w.body, i+1)
	for w.body[i] != '}' {
		name := i + 1
		end, escaped := jsontext.SkipString(w.body, i)
		i = jsontext.SkipSpace(w.body, end) + 1 // after the colon
		i = jsontext.SkipSpace(w.body, i)
		if next := at.member(w.body[name:end-1], escaped); next == nil {
			i = jsontext.SkipValue(w.body, i)
		} else {
			if w.found[next.id].end != 0 {
				return i, fault{next.path, "is repeated"}
			}
			w.found[next.id].end = i // seen; a leaf gets its real place
			var f fault
			i, f = w.value(i, next)
			if f != (fault{}) {
				return i, f
			}
		}
		i = jsontext.SkipSpace(w.body, i)
		if w.body[i] == ',' {
			i = jsontext.SkipSpace(w.body, i+1)
		}
	}
	return i + 1, fault{}
}

func (w *walk) array(i int, at *step) (int, fault) {
	for _, next := range at.next {
		if next.index < 0 {
			return i, wrongKind(at, '[')
		}
	}
	i = jsontext.SkipSpace(w.body, i+1)
	for index := 0; w.body[i] != ']'; index++ {
		if next := at.element(index); next == nil {
			i = jsontext.SkipValue(w.body, i)
		} else {
			var f fault
			i, f = w.value(i, next)
			if f != (fault{}) {
				return i, f
			}
		}
		i = jsontext.SkipSpace(w.body, i)
		if w.body[i] == ',' {
			i = jsontext.SkipSpace(w.body, i+1)
		}
	}
	return i + 1, fault{}
}

// member returns the step for a member. name is the inside of a JSON string, and has escapes if
// escaped is set. A name that is not valid Unicode matches no step.
func (s *step) member(name []byte, escaped bool) *step {
	if escaped {
		var buffer [64]byte
		plain, rule := jsontext.AppendUnescaped(buffer[:0], name)
		if rule != "" {
			return nil
		}
		name = plain
	}
	for _, next := range s.next {
		if next.name == string(name) {
			return next
		}
	}
	return nil
}

// element returns the step for the element of an array at index.
func (s *step) element(index int) *step {
	for _, next := range s.next {
		if next.index == index {
			return next
		}
	}
	return nil
}
