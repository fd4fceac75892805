package webhook

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"unicode"
)

// This file chooses the fields that may contain a separator if a declaration has no FreeText, as those for release 0.7.0.
// They are one unbroken run of fields that the id does not read, and the declaration alone decides which. Every other
// field has no separator, so its place follows from the start or the end of the signed text. All readings that run
// therefore have the same id.

// datePunctuation is what the dates of isSendersDate can contain.
const datePunctuation = ":-.,+ "

// assumedFreeText returns the indexes of the longest run of fields that the id does not read. Of equal runs it takes the last.
func (l *layout) assumedFreeText(id *idFields) (longest []int) {
	if id == nil || !l.canAssumeFreeText() {
		return nil
	}
	var run []int
	for i, part := range l.text {
		switch {
		case part.isLiteral():
		case l.isNamed(part) && !id.reads(part):
			run = append(run, i)
		default:
			run = nil
		}
		if len(run) >= len(longest) {
			longest = run
		}
	}
	return longest
}

// canAssumeFreeText reports whether bare punctuation marks the end of every value.
func (l *layout) canAssumeFreeText() bool {
	hasOtherFreeText := l.declared.FreeText != "" || l.text.has(bodyPlaceholder) || l.text.has(uriPlaceholder) || l.text.hasSorted()
	separators := strings.Join(slices.Concat(l.separators...), "")
	namesFields := strings.ContainsFunc(separators, func(c rune) bool { return unicode.IsLetter(c) || unicode.IsDigit(c) })
	dateCanShift := len(l.text.headers()) > 0 && strings.ContainsAny(separators, datePunctuation)
	return !hasOtherFreeText && !namesFields && !dateCanShift && !l.hasUnseparatedFields()
}

// warnOfFreeText logs the first event that runs only because of assumedFreeText.
func (e *endpoint) warnOfFreeText(ctx context.Context, name string, event *Event) {
	if event.needsFreeText == "" {
		return
	}
	e.freeTextWarning.Do(func() {
		e.cfg.Logger.WarnContext(ctx, "webhook: a signed field contains the text between two fields, so whoever has seen the request can move text "+
			"between the fields around it: set the proof's FreeText to the one field in which the sender allows that text",
			slog.String("endpoint", name), slog.String("field", event.needsFreeText))
	})
}
