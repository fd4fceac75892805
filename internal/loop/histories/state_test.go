package histories

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"
)

const day = 24 * time.Hour

// epoch is when a synctest bubble starts.
var epoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// setup says what the consumer knows of a message's age.
type setup int

const (
	stableTime setup = iota // a position and Config.EventTime
	brokerTime              // a position and the broker's time
	onlyPosition
	withProcess // only a time, and Process and Park replace Run
)

// The phases of a key change.
const (
	beforeChange = iota
	duringChange
	afterChange
)

// event is what has really happened to A, B or C.
type event struct {
	born, sent time.Time
	offset     int64 // zero until it is sent
	committed  bool
	reviewed   bool // it has been retried as "outside window" since its last commit
	removed    bool
}

// state is the end of a history.
type state struct {
	setup   setup
	tables  map[string][]row
	day     int
	window  int // in days
	phase   int
	rolling bool // the old release still runs
	events  [3]event
	offset  int64

	history string
	// These are of the last step.
	warned  bool // of a dead letter that is older than the window
	verdict verdict
}

type verdict string

const (
	exact               verdict = "exact"
	doubled             verdict = "doubled"
	doubledAfterWarning verdict = "doubled after a warning"
	lost                verdict = "lost"
)

// deciding are the columns that tell states apart.
var deciding = map[string][]string{
	"inbox":          strings.Fields("message_key fingerprint source position event_time worker token processed_at expires_at"),
	"inbox_parked":   strings.Fields("message_key fingerprint state reason source position event_time headers body worker parked_at dead_at next_attempt_at"),
	"inbox_horizons": strings.Fields("source position event_time updated_at"),
}

// hash identifies the state. Times count in days, apart from those of events.
func (s *state) hash() [sha256.Size]byte {
	b := fmt.Append(nil, s.day, s.window, s.phase, s.rolling, s.events, s.offset)
	for _, table := range keptTables {
		for _, r := range s.tables[table] {
			for _, column := range deciding[table] {
				value := r[column]
				if micros, ok := value.(int64); ok && strings.HasSuffix(column, "_at") {
					value = micros / day.Microseconds()
				}
				b = fmt.Append(b, value, "|")
			}
		}
	}
	return sha256.Sum256(b)
}

var eventNames = []string{"A", "B", "C"}

func (s *state) event(name string) *event { return &s.events[slices.Index(eventNames, name)] }

func (s *state) today() time.Time { return epoch.AddDate(0, 0, s.day) }

// find returns the first matching row, or nil.
func (s *state) find(table string, match func(row) bool) row {
	if i := slices.IndexFunc(s.tables[table], match); i >= 0 {
		return s.tables[table][i]
	}
	return nil
}

func (s *state) has(table string, match func(row) bool) bool { return s.find(table, match) != nil }

// parked returns the event's first parked row that is not discarded, or nil.
func (s *state) parked(name string) row {
	return s.find("inbox_parked", func(r row) bool { return r["message_id"] == name && r["state"] != "discarded" })
}

// judge applies the two rules to the step that has led from before to s.
func (s *state) judge(before *state) {
	for _, effect := range s.tables["effects"] {
		e := s.event(effect.text("event"))
		isDouble := e.committed && !e.reviewed
		if isDouble && s.warned {
			s.verdict = doubledAfterWarning
		} else if isDouble {
			s.verdict = doubled
		}
		e.committed = true
		e.reviewed = false
		e.removed = false
	}
	for _, name := range eventNames {
		if s.parked(name) != nil {
			continue
		}
		e := s.event(name)
		e.reviewed = false
		outlastedDeadRetention := before.parked(name).isBefore("dead_at", s.today().Add(-29*day))
		e.removed = e.removed || outlastedDeadRetention
		if isMissing := e.offset > 0 && !e.committed; isMissing && !e.removed {
			s.verdict = lost
		}
	}
}
