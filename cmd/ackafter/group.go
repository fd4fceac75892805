package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/display"
)

// groupParked shows the selected messages, grouped by failure.
func (p *program) groupParked(ctx context.Context, db *database, filter driver.ParkedFilter, limit int, now time.Time) error {
	groups, err := db.admin.GroupParked(ctx, filter)
	if err != nil {
		return err
	}
	if len(groups) == 0 {
		p.warnOfNear(ctx, db, filteredKey(&filter))
	}
	return p.show(&groupsView{groups: groups, limit: limit, filter: filter, now: now})
}

// groupsView is what "dead list --group" shows.
type groupsView struct {
	groups []driver.ParkedGroup
	limit  int
	filter driver.ParkedFilter
	now    time.Time
}

// parkedGroup is a group as JSON.
type parkedGroup struct {
	Failure  string             `json:"failure"`
	Consumer string             `json:"consumer"`
	State    driver.ParkedState `json:"state"`
	Reason   inbox.Reason       `json:"reason"`
	Count    int                `json:"count"`
	First    *time.Time         `json:"first"`
	Last     *time.Time         `json:"last"`
	Error    string             `json:"error"`
}

func newParkedGroups(groups []driver.ParkedGroup) []parkedGroup {
	all := []parkedGroup{}
	for _, g := range groups {
		all = append(all, parkedGroup{g.Failure, g.Consumer, g.State, g.Reason, g.Count, cli.JSONTime(g.First), cli.JSONTime(g.Last), g.Error})
	}
	return all
}

func (v *groupsView) data() any {
	return struct {
		Groups []parkedGroup `json:"groups"`
		Left   int           `json:"groups_left_out"`
	}{newParkedGroups(v.groups[:min(len(v.groups), v.limit)]), max(len(v.groups)-v.limit, 0)}
}

func (v *groupsView) text(w io.Writer) {
	if len(v.groups) == 0 {
		writeNone(w, v.filter)
		return
	}
	writeGroups(w, v.groups, v.limit, v.now)
}

// writeGroups writes one line per group, up to limit.
func writeGroups(w io.Writer, groups []driver.ParkedGroup, limit int, now time.Time) {
	t := newTable(w)
	t.row("COUNT", "CONSUMER", "STATE", "REASON", "FIRST", "LAST", "FAILURE", "ERROR")
	for _, g := range groups[:min(len(groups), limit)] {
		t.row(display.Grouped(int64(g.Count)), g.Consumer, string(g.State), string(g.Reason), display.Distance(g.First, now), display.Distance(g.Last, now),
			g.Failure, display.Shortened(g.Error, errorLimit))
	}
	t.flush()
	if left := len(groups) - limit; left > 0 {
		_, _ = fmt.Fprintf(w, "%s more groups are not shown: raise --limit\n", display.Grouped(int64(left)))
	}
}

// writeNone reports that the filter matched nothing.
func writeNone(w io.Writer, f driver.ParkedFilter) {
	what := "no parked messages"
	if f.State != "" {
		what += " in state " + string(f.State)
	}
	_, _ = fmt.Fprintln(w, what)
}
