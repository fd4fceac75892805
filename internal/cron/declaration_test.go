package cron

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// january returns a time in January 2027. The 11th is a Monday.
func january(day, hour int) time.Time {
	return time.Date(2027, time.January, day, hour, 0, 0, 0, time.UTC)
}

// history is a stored schedule and the slots that it has made.
type history struct {
	*testing.T
	row   driver.Schedule
	slots []string
}

func newHistory(t *testing.T, expression string) *history {
	t.Helper()
	h := &history{T: t}
	h.row = h.declare(expression, Options{}).initial(january(10, 12))
	return h
}

func (h *history) declare(expression string, o Options) *Declaration {
	d, err := Declare("report", expression, time.UTC, o)
	if err != nil {
		h.Fatal(err)
	}
	return d
}

// start does what a process with this expression does when it starts at the time now.
func (h *history) start(now time.Time, expression string, o Options) error {
	d := h.declare(expression, o)
	if err := d.applyTo(&h.row, now); err != nil {
		return err
	}
	due, err := d.advance(&h.row, now)
	for _, slot := range due {
		h.slots = append(h.slots, slot.Format("2/15"))
	}
	return err
}

func (h *history) mustStart(now time.Time, expression string, from time.Time) {
	h.Helper()
	if err := h.start(now, expression, Options{From: from}); err != nil {
		h.Fatal(err)
	}
}

func (h *history) want(slots string) {
	h.Helper()
	if got := strings.Join(h.slots, " "); got != slots {
		h.Errorf("the slots are %q, want %q", got, slots)
	}
}

func (h *history) wantRejection(err error, words ...string) {
	h.Helper()
	for _, word := range words {
		if !errors.Is(err, driver.ErrRegistration) || !strings.Contains(err.Error(), word) {
			h.Errorf("%q is missing in: %v", word, err)
		}
	}
}

const six, seven, eight = "0 6 * * *", "0 7 * * *", "0 8 * * *"

var unset time.Time

func TestAChangeNeedsATimeAndSurvivesARollback(t *testing.T) {
	t.Parallel()
	h := newHistory(t, six)
	h.mustStart(january(11, 6), " 0  6 * * * ", unset)
	h.wantRejection(h.start(january(11, 6), seven, Options{}),
		"time.Date(2027, time.January, 13, 0, 0, 0, 0, time.UTC)", "is then Wed 2027-01-13 07:00 UTC, in place of Wed 2027-01-13 06:00 UTC")
	h.wantRejection(h.start(january(11, 6), seven, Options{From: january(11, 0)}), "From has passed")
	h.mustStart(january(11, 7), seven, january(13, 0))
	if current, next := Current(&h.row); current.Expression != six || next.Expression != seven {
		t.Errorf("the current version is %v, and the next %v", current, next)
	}
	h.mustStart(january(14, 12), six, unset)
	h.mustStart(january(15, 12), seven, unset)
	h.mustStart(january(15, 12), six, january(17, 0)) // a deliberate return
	h.mustStart(january(18, 12), seven, january(13, 0))
	h.want("11/06 12/06 13/07 14/07 15/07 16/07 17/06 18/06")
}

func TestALaterChangeWithdrawsOneThatDoesNotApplyYet(t *testing.T) {
	t.Parallel()
	h := newHistory(t, six)
	h.mustStart(january(10, 13), seven, january(12, 0))
	h.mustStart(january(10, 14), seven, january(13, 0))
	h.mustStart(january(10, 15), seven, january(12, 0)) // The first deploy restarts.
	h.mustStart(january(13, 1), eight, january(15, 0))
	h.mustStart(january(15, 12), six, unset)
	h.want("11/06 12/06 13/07 14/07 15/08")
}

func TestMissedSlotsRunUnderTheExpressionOfTheirTime(t *testing.T) {
	t.Parallel()
	h := newHistory(t, six)
	h.mustStart(january(14, 12), seven, january(13, 0))
	h.want("11/06 12/06 13/07 14/07")
	if err := h.start(january(20, 12), seven, Options{LatestOnly: true}); err != nil {
		t.Fatal(err)
	}
	h.want("11/06 12/06 13/07 14/07 20/07")
}

func TestTheProposedTimeBeginsAPeriodOfTheSchedule(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{{"0 6 15 * *", "0 6 1 * *", "time.February, 1,"}, {"0 6 * * 5", "0 6 * * 2", "time.January, 18,"}} {
		h := newHistory(t, c[0])
		h.wantRejection(h.start(january(11, 6), c[1], Options{}), c[2])
	}
}

// The schedule's row is locked meanwhile, so the time must not grow with the number of missed slots.
func TestLatestOnlyFindsTheLastSlotOfALongStop(t *testing.T) {
	t.Parallel()
	for expression, want := range map[string]string{"* * * * *": "20/12", "* 3 2 * *": "2/03", "0 6 29 2 *": "29/06"} {
		h := newHistory(t, expression)
		if err := h.start(january(20, 12).AddDate(100, 0, 0), expression, Options{LatestOnly: true}); err != nil {
			t.Fatal(err)
		}
		h.want(want)
	}
}
