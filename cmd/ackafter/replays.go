package main

import (
	"strconv"
	"time"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/display"
)

// replays is driver.Replays for JSON.
type replays struct {
	Count    int64      `json:"count"`
	AtLeast  bool       `json:"at_least"`
	LastAt   *time.Time `json:"last_at"`
	Source   string     `json:"source"`
	Position *int64     `json:"position"`
}

func newReplays(r driver.Replays) replays {
	return replays{Count: r.Count, AtLeast: r.AtLeast, LastAt: cli.JSONTime(r.LastAt), Source: r.Source, Position: cli.JSONPosition(r.Position)}
}

// replayCount formats the number of a key's duplicates.
func replayCount(r driver.Replays) string {
	switch {
	case r.AtLeast && r.Count == 0:
		return "unknown"
	case r.AtLeast:
		return "at least " + strconv.FormatInt(r.Count, 10)
	}
	return strconv.FormatInt(r.Count, 10)
}

// replayLine is replayCount with the time and source of the last duplicate.
func replayLine(r driver.Replays, now time.Time) string {
	if r.Count == 0 {
		return replayCount(r)
	}
	text := replayCount(r) + ", last " + display.Moment(r.LastAt, now)
	if from := display.Place(r.Source, r.Position.String()); from != "" {
		text += " from " + from
	}
	return text
}
