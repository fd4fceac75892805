package cron

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	cronlib "github.com/netresearch/go-cron"
)

// parser accepts five fields as Vixie cron does, L for the last day of a month, and names such as @daily.
var parser = cronlib.MustNewParser(cronlib.Minute | cronlib.Hour | cronlib.Dom | cronlib.Month | cronlib.Dow |
	cronlib.Descriptor | cronlib.DomL | cronlib.DowOrDom | cronlib.StepWildcard | cronlib.LenientSteps)

// yearsBetweenLeapDays is the longest time between two leap days that have the same weekday.
const yearsBetweenLeapDays = 40

// parseExpression returns the readings of a clock that match an expression.
func parseExpression(expression string) (*cronlib.SpecSchedule, error) {
	if err := checkSyntax(expression); err != nil {
		return nil, fmt.Errorf("the expression %+q %w", expression, err)
	}
	parsed, err := parser.Parse(expression)
	if err != nil {
		return nil, fmt.Errorf("the expression %q is invalid: %w", expression, err)
	}
	readings, isCalendar := parsed.(*cronlib.SpecSchedule)
	if !isCalendar {
		return nil, fmt.Errorf("the expression %q must name times", expression)
	}
	readings.Location = time.UTC
	readings.MaxSearchYears = yearsBetweenLeapDays
	return readings, nil
}

// sameExpression reports whether two valid expressions differ only in their spelling, as "@weekly" and "0 0 * * SUN" do.
func sameExpression(a, b string) bool {
	if a == b {
		return true
	}
	x, errA := parseExpression(a)
	y, errB := parseExpression(b)
	return errA == nil && errB == nil && meaningOf(x) == meaningOf(y) && slices.Equal(x.DomConstraints, y.DomConstraints)
}

// meaning is a parsed expression without its days that count from the end of the month.
type meaning struct {
	values [5]uint64
	// isEitherDay is true if either the day or the weekday may match, and false if both must.
	isEitherDay bool
}

func meaningOf(s *cronlib.SpecSchedule) meaning {
	const star = 1 << 63 // The library sets this bit in a field that begins with a *.
	return meaning{[5]uint64{s.Minute &^ star, s.Hour &^ star, s.Dom &^ star, s.Month &^ star, s.Dow &^ star}, (s.Dom|s.Dow)&star == 0}
}

// checkSyntax returns an error whose text continues the words "the expression". The library's own errors do not name the
// field and advise options that a user cannot set, and it reads some mistakes, such as "*-5", as a plain *.
func checkSyntax(expression string) error {
	texts := strings.Fields(expression)
	switch {
	case strings.Contains(expression, "TZ="):
		return errors.New("must not name a zone: pass the zone as an argument")
	case strings.HasPrefix(expression, "@every"):
		return errors.New(`must name times, and not an interval: write "*/5 * * * *" for every five minutes`)
	case slices.Contains([]string{"@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"}, expression):
		return nil
	case strings.HasPrefix(expression, "@"):
		return errors.New("must have five fields, or be one of @hourly, @daily, @weekly, @monthly and @yearly")
	case len(texts) != len(fields):
		return fmt.Errorf("must have five fields, for the minute, hour, day, month and weekday, but has %d; it takes no seconds, year or command", len(texts))
	}
	for i, f := range fields {
		if err := f.check(texts[i]); err != nil {
			return fmt.Errorf("has the invalid %s %+q: %w", f.name, texts[i], err)
		}
	}
	return nil
}

// field is one of the five parts of an expression.
type field struct {
	name        string
	least, most int
	longestStep int
	names       []string
	// takesAny allows ? in place of *, and takesLast allows L and L-2.
	takesAny, takesLast bool
}

var fields = [...]field{
	{name: "minute", most: 59, longestStep: 60},
	{name: "hour", most: 23, longestStep: 24},
	{name: "day", least: 1, most: 31, longestStep: 31, takesAny: true, takesLast: true},
	{name: "month", least: 1, most: 12, longestStep: 12, names: strings.Fields("JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC")},
	{name: "weekday", most: 7, longestStep: 7, takesAny: true, names: strings.Fields("SUN MON TUE WED THU FRI SAT")},
}

// check returns an error that says what the field takes.
func (f field) check(text string) error {
	if text == "?" && f.takesAny {
		return nil
	}
	for item := range strings.SplitSeq(text, ",") {
		span, stepText, hasStep := strings.Cut(item, "/")
		step := 1
		if hasStep {
			step = number(stepText)
		}
		switch {
		case f.takesLast && isLastDay(item):
		case !f.isSpan(span):
			return f.usage()
		case step < 1 || step > f.longestStep:
			return fmt.Errorf("a step counts only within its field, so it must be 1 to %d", f.longestStep)
		case span == "*" && step == 1 && item != text: // Other crons disagree on whether such a day or weekday is restricted.
			return errors.New("a * that matches everything cannot be part of a list")
		}
	}
	return nil
}

// isSpan reports whether text is a *, a value or a range.
func (f field) isSpan(text string) bool {
	first, last, isRange := strings.Cut(text, "-")
	return text == "*" || f.isValue(first) && (!isRange || f.isValue(last))
}

func (f field) isValue(text string) bool {
	n := number(text)
	return f.least <= n && n <= f.most || slices.Contains(f.names, strings.ToUpper(text))
}

func (f field) usage() error {
	values := fmt.Sprintf("%d to %d", f.least, f.most)
	if len(f.names) > 0 {
		values += fmt.Sprintf(" or %s to %s", f.names[0], f.names[len(f.names)-1])
	}
	if f.takesLast {
		values += " or L"
	}
	return fmt.Errorf("it takes only *, the values %s, lists such as 1,3, ranges such as 1-5, and steps such as */2", values)
}

// isLastDay reports whether text is L, or a number of days before it, such as L-2.
func isLastDay(text string) bool {
	last, days, hasDays := strings.Cut(text, "-")
	return strings.EqualFold(last, "L") && (!hasDays || 1 <= number(days) && number(days) <= 30)
}

// number returns the value of decimal digits, or -1 for any other text.
func number(text string) int {
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return -1
	}
	return int(n)
}
