package failover

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/loop/job"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
)

// This file notices that a consumer with another database reads in the same Kafka group, as when staging has the
// configuration of production. Each record then reaches only one of the databases. There are two kinds of evidence:
//
//   - A partition of another member has a marked commit that this database's checkpoint lacks. A member with this database
//     stores a checkpoint as soon as it has a partition, so the commit has to be missing in two reads in a row.
//   - A partition starts here at a commit with another database's mark. That database may have left the group for good,
//     so this evidence expires.

// SharedGroupCode is the code of the finding.
const SharedGroupCode = "shared_group"

// takeoverLasts is how long the second kind of evidence counts.
const takeoverLasts = 15 * time.Minute

// sharedGroup has the evidence. Its methods may be called concurrently.
type sharedGroup struct {
	mu      sync.Mutex
	active  string // the group, while there is evidence of the first kind
	taken   string // the group of the last evidence of the second kind
	takenAt time.Time
}

func (s *sharedGroup) name() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nameLocked()
}

func (s *sharedGroup) nameLocked() string {
	if s.active == "" && time.Since(s.takenAt) < takeoverLasts {
		return s.taken
	}
	return s.active
}

// setActive and noteTakeover report whether the evidence is new.
func (s *sharedGroup) setActive(group string) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew = group != "" && group != s.nameLocked()
	s.active = group
	return isNew
}

func (s *sharedGroup) noteTakeover(group string) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew = group != s.nameLocked()
	s.taken = group
	s.takenAt = time.Now()
	return isNew
}

// SharedGroup returns the group in which another database reads, or "". It returns "" if that finding is accepted.
func (w *Watch) SharedGroup() string {
	if w == nil || slices.Contains(w.cfg.Accept, SharedGroupCode) {
		return ""
	}
	return w.shared.name()
}

// SharedGroupFindings returns the finding about such a group, before it is accepted.
func (w *Watch) SharedGroupFindings() []driver.Finding {
	if w == nil {
		return nil
	}
	group := w.shared.name()
	if group == "" {
		return nil
	}
	return []driver.Finding{{
		Code: SharedGroupCode, Severity: driver.SeverityWarning, Setting: "consumer " + w.cfg.Consumer, Value: "group " + group,
		Meaning: fmt.Sprintf("A consumer with another database reads in the Kafka group %q, or did until recently. Each record reaches only one of the databases.", group),
		Advice: "Give each deployment, such as staging, a group of its own. When its partitions return, the consumer reports the records " +
			"that it has missed. If this database has replaced the other on purpose, the warning ends within 15 minutes.",
	}}
}

func (w *Watch) logSharedGroup(ctx context.Context) {
	found := w.SharedGroupFindings()
	health.AcceptFindings(found, w.cfg.Accept)
	health.LogFindings(ctx, w.cfg.Log, "inbox: check", found)
}

// WatchGroup looks at the commits of the group's other members until ctx is canceled. Each Run of the consumer calls it.
func (w *Watch) WatchGroup(ctx context.Context) {
	var others otherMembers
	for retry.Sleep(ctx, checkInterval) && w.cfg.WaitForDatabase(ctx) {
		group, err := w.findSharedGroup(ctx, &others)
		if err != nil {
			w.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "inbox: the commits of the group's other members could not be checked", slog.Any("error", err))
		} else if w.shared.setActive(group) {
			w.logSharedGroup(ctx)
		}
	}
}

// otherMembers is what the last read has found, by the name of a checkpoint.
type otherMembers struct {
	checkpoints map[string]driver.Checkpoint
	missing     map[string]checkpoint.Commit // the first of the commits that the checkpoint lacks
}

// lacks reports whether the checkpoint is lower than a member with this database would have left it.
func (o *otherMembers) lacks(c checkpoint.Commit) bool {
	needed := c.Stored
	if needed == checkpoint.None {
		needed = c.Offset
	}
	return o.checkpoints[c.Name].Position < needed
}

func (w *Watch) findSharedGroup(ctx context.Context, others *otherMembers) (group string, err error) {
	ctx, cancel := context.WithTimeout(ctx, job.PollTimeout)
	defer cancel()
	commits, err := w.sources.othersCommits(ctx)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(commits, others.lacks) { // So an idle group costs no query.
		read := w.cfg.Store.Read
		if len(others.missing) > 0 {
			read = w.cfg.Store.ReadPrimary // A pooler may have asked a standby.
		}
		var names []string
		for _, c := range commits {
			names = append(names, c.Name)
		}
		state, err := read(ctx, names)
		if err != nil {
			return "", err
		}
		others.checkpoints = state.Rows
	}
	missing := map[string]checkpoint.Commit{}
	for _, c := range commits {
		first, wasMissing := others.missing[c.Name]
		switch {
		case !others.lacks(c):
		case !wasMissing || !others.lacks(first):
			missing[c.Name] = c
		default:
			missing[c.Name] = first
			// A copy of this database makes marks that fit. Unless they advance, they may be those of lost commits.
			if c.Stored == checkpoint.None || c.Offset > first.Offset {
				group = c.Group
			}
		}
	}
	others.missing = missing
	return group, nil
}

func (s *sources) othersCommits(ctx context.Context) (all []checkpoint.Commit, err error) {
	s.mu.Lock()
	attached := slices.Collect(maps.Keys(s.attached))
	s.mu.Unlock()
	for _, source := range attached {
		member, ok := source.(checkpoint.GroupMember)
		if !ok {
			continue
		}
		commits, err := member.OthersCommits(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, commits...)
	}
	return all, nil
}
