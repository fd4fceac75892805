package operations

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"iter"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// RepairDraft writes the plan of a Repair. Everything that grows with the size of the plan is kept in the database, not
// in memory.
//
// A key begins as a candidate: a row in inbox_repair_keys without a place, that is, without a number in the order in
// which the keys will run. Add gives a candidate its message and its place, and Drop removes it.
//
// A RepairDraft must not be used concurrently. Once another plan has replaced it, its writes fail with inbox.ErrNotFound.
type RepairDraft struct {
	admin  *Admin
	repair Repair
	added  int64
}

// PlannedKey is a key of a plan. Its MessageKey is in the stored form.
type PlannedKey struct {
	Tenant, MessageKey string
	// HandledAt is zero for a key without a row.
	HandledAt time.Time
	// Fingerprint, MessageID, Source, Position and MessageTime describe the handled message, as far as they are known.
	Fingerprint       []byte
	MessageID, Source string
	Position          broker.Position
	MessageTime       time.Time
}

// PlannedMessage is a key with all that its run needs.
type PlannedMessage struct {
	PlannedKey
	Message *broker.Message
	Lane    string
	// HasWrite means that the key's first run has writes to reverse, so the take-back (see inbox.TakeBack) has to run.
	HasWrite bool
	// WasUndone means that an undo has deleted the key.
	WasUndone bool
	// Overtaken means that a later message of the same lane (ordering group) has run, or may have.
	Overtaken bool
	// RanAt is set for a job that its key has kept. Such jobs are found in any order, and run in the order of this time.
	RanAt time.Time
	// Correction is set if Message comes from a conflict.
	Correction *Correction
}

// DraftRepair begins a plan with the Consumer, TakeBack and Source of r. It replaces the consumer's last repair, but
// fails if that repair is in the state RepairStarted.
func (a *Admin) DraftRepair(ctx context.Context, r Repair) (_ *RepairDraft, err error) {
	if err := a.detectCitus(ctx); err != nil {
		return nil, err
	}
	if r.PlannedAt, err = a.Now(ctx); err != nil {
		return nil, err
	}
	r.ID = string(newReplayID())
	r.State = RepairPlanning
	return &RepairDraft{admin: a, repair: r}, a.write(ctx, func(run sqlstore.Runner) error {
		// This lock lets the plans of one consumer begin one after another.
		if err := run(ctx, statement(`select 1 from @inbox_consumers as c where consumer = $1 {lock c}`, r.Consumer)); err != nil {
			return err
		}
		earlier, err := readRepairs(ctx, run, `r.consumer = $1 {lock r}`, r.Consumer)
		if err != nil {
			return err
		}
		var writes []sqlstore.Statement
		for _, e := range earlier {
			if e.State == RepairStarted {
				return fmt.Errorf("consumer %q has the repair %[2]s, which has run %[3]s: finish it with \"ackafter repair run %[2]s\", or cancel it", r.Consumer, e.ID, e.Progress())
			}
			writes = e.deletes()
		}
		return run(ctx, append(writes, statement(`insert into @inbox_repairs (consumer, id, take_back, source, state, planned_at) values ($1, $2, $3, $4, $5, {time $6})`,
			r.Consumer, r.ID, r.TakeBack, sqlstore.Text(r.Source), string(r.State), r.PlannedAt.UnixMicro()))...)
	})
}

// write runs statements in one transaction, unless the plan was replaced.
func (d *RepairDraft) write(ctx context.Context, writes ...sqlstore.Statement) error {
	if len(writes) == 0 {
		return nil
	}
	return d.admin.write(ctx, func(run sqlstore.Runner) error {
		if _, err := oneRepair(ctx, run, d.repair.ID, `{lock r}`); err != nil {
			return err
		}
		return run(ctx, writes...)
	})
}

const (
	candidateColumns = `tenant, consumer, message_key, repair_id, place, handled_at, source, position`
	// isCandidate selects the keys k of the repair $1 that have no place yet. For the macros in braces, here and below,
	// see internal/sqlstore/macros.md.
	isCandidate  = `k.repair_id = $1 and k.place = {empty}`
	isPlannedKey = `tenant = $1 and consumer = $2 and message_key = $3`
)

// Propose makes keys candidates, except those that the plan has already.
func (d *RepairDraft) Propose(ctx context.Context, keys []PlannedKey) error {
	var inserts []sqlstore.Statement
	for i := range keys {
		k := &keys[i]
		inserts = append(inserts, statement(`insert into @inbox_repair_keys (`+candidateColumns+`, fingerprint, message_id, message_time)
values ($1, $2, $3, $4, {empty}, {time $5}, $6, $7, $8, $9, {time $10}) on conflict (tenant, consumer, message_key) do nothing`,
			k.Tenant, d.repair.Consumer, k.MessageKey, d.repair.ID, sqlstore.Micros(k.HandledAt), sqlstore.Text(k.Source), sqlstore.Position(k.Position),
			sqlstore.BytesOrNull(k.Fingerprint), sqlstore.Text(k.MessageID), sqlstore.Micros(k.MessageTime)))
	}
	return d.write(ctx, inserts...)
}

// Candidates returns up to one page of the remaining candidates.
func (d *RepairDraft) Candidates(ctx context.Context) ([]PlannedKey, error) {
	return d.candidates(ctx, `@inbox_repair_keys as k {indexed-by inbox_repair_keys_order} where `+isCandidate+` {replan} limit $2`, pageSize)
}

// CandidatesAt returns the candidates that have one of the positions, in any source.
func (d *RepairDraft) CandidatesAt(ctx context.Context, positions []int64) ([]PlannedKey, error) {
	if len(positions) == 0 {
		return nil, nil
	}
	return d.candidates(ctx, `@inbox_repair_keys as k {indexed-by inbox_repair_keys_positions} where {filter `+isCandidate+`} and k.position {in-ids $2} {replan}`,
		sqlstore.IDList(positions))
}

// CandidatesNamed returns the candidates that have the Tenant and MessageKey of an element of keys.
func (d *RepairDraft) CandidatesNamed(ctx context.Context, keys []PlannedKey) (found []PlannedKey, err error) {
	for tenant, list := range byTenant(keys) {
		some, err := d.candidates(ctx, `@inbox_repair_keys as k {force-index primary}
where {filter `+isCandidate+`} and k.tenant = $2 and k.consumer = $3 and k.message_key {in-texts $4} {replan}`, tenant, d.repair.Consumer, sqlstore.TextList(list))
		if err != nil {
			return nil, err
		}
		found = append(found, some...)
	}
	return found, nil
}

// candidates reads the rows k that from selects. from is the SQL after FROM, in which $1 is the repair's id and args
// follow.
func (d *RepairDraft) candidates(ctx context.Context, from string, args ...any) ([]PlannedKey, error) {
	query := statement(`select k.tenant, k.message_key, k.handled_at, k.fingerprint, k.message_id, k.source, k.position, k.message_time from `+from,
		append([]any{d.repair.ID}, args...)...)
	return sqlstore.Query(ctx, d.admin.read, query, func(k *PlannedKey) []any {
		return []any{
			&k.Tenant, &k.MessageKey, (*column.Time)(&k.HandledAt), &k.Fingerprint, &k.MessageID, &k.Source,
			(*sqlstore.PositionColumn)(&k.Position), (*column.Time)(&k.MessageTime),
		}
	})
}

// byTenant groups the message keys by their tenant.
func byTenant(keys []PlannedKey) map[string][]string {
	groups := map[string][]string{}
	for i := range keys {
		groups[keys[i].Tenant] = append(groups[keys[i].Tenant], keys[i].MessageKey)
	}
	return groups
}

// CandidateSource sums up the candidates that were handled from one source.
type CandidateSource struct {
	Source string
	// First is their lowest position.
	First      broker.Position
	HasTenants bool
}

// Sources summarizes the candidates by the source from which they were handled.
func (d *RepairDraft) Sources(ctx context.Context) ([]CandidateSource, error) {
	query := statement(`select k.source, min(k.position), max(k.tenant) <> '' from `+ofRepair+` group by k.source`, d.repair.ID)
	return sqlstore.Query(ctx, d.admin.read, query, func(s *CandidateSource) []any {
		return []any{&s.Source, (*sqlstore.PositionColumn)(&s.First), &s.HasTenants}
	})
}

// Drop removes candidates.
func (d *RepairDraft) Drop(ctx context.Context, keys []PlannedKey) error {
	var deletes []sqlstore.Statement
	for tenant, list := range byTenant(keys) {
		// undoneRows selects rows by tenant, consumer and a list of keys. It is not specific to an undo.
		deletes = append(deletes, sqlstore.Change{Table: "inbox_repair_keys", As: "r", Where: undoneRows("inbox_repair_keys")}.
			With(tenant, d.repair.Consumer, sqlstore.TextList(list)))
	}
	return d.write(ctx, deletes...)
}

// Work counts the external calls and the unsent messages that the first runs of some keys have left behind.
type Work struct {
	// Calls are the recorded external calls of pipelines, which the repair makes again. A purged key that has made calls
	// counts as one.
	Calls int `json:"calls"`
	// Unsent are unpublished outbox messages, including scheduled ones. They stay.
	Unsent int `json:"unsent"`
	// Waiting counts, by destination, the timers and the scheduled messages that Unsent includes.
	Waiting map[string]int64 `json:"waiting,omitempty"`
}

// Add gives candidates their messages, and the next places in the plan. It adds their Work to sum.
func (d *RepairDraft) Add(ctx context.Context, planned []PlannedMessage, sum *Work) error {
	scheduled, err := d.readWork(ctx, planned, sum)
	if err != nil {
		return err
	}
	var updates []sqlstore.Statement
	for i := range planned {
		p := &planned[i]
		d.added++
		m := d.marked(p.Message)
		var scheduledIDs, conflictIDs *string
		var correctedAt *int64
		if ids := scheduled[[2]string{p.Tenant, p.MessageKey}]; len(ids) > 0 {
			scheduledIDs = new(sqlstore.TextList(ids))
		}
		if c := p.Correction; c != nil {
			conflictIDs, correctedAt = new(sqlstore.IDList(c.rows)), sqlstore.Micros(c.At)
		}
		// The column take_back gets sqlstore.NeedsRelease, a name that no take-back has, which keeps processes of release
		// 0.9.0 from running the key.
		updates = append(updates, statement(`update @inbox_repair_keys set place = $4, handled_at = {time $5}, take_back = $6, has_write = $7,
  message_id = $8, source = $9, position = $10, message_time = {time $11}, broker_key = $12, headers = $13, body = $14, lane = $15, lane_hash = $16,
  overtaken = $17, unsent_ids = $18, conflict_ids = $19, corrected_at = {time $20}, was_undone = $21 where `+isPlannedKey+` {replan}`,
			p.Tenant, d.repair.Consumer, p.MessageKey, d.place(p), sqlstore.Micros(p.HandledAt), sqlstore.NeedsRelease, p.HasWrite,
			sqlstore.Text(m.ID), sqlstore.Text(m.Source), sqlstore.Position(m.Position), sqlstore.Micros(sqlstore.PortableTime(m.Time)),
			m.Key, column.EncodeHeaders(m.Headers), m.Body, column.Lane(p.Lane), d.laneHash(p.Lane), p.Overtaken,
			scheduledIDs, conflictIDs, correctedAt, p.WasUndone))
	}
	return d.write(ctx, updates...)
}

// place returns the place of the key that is being added. Places sort as bytes, and have at most 16.
func (d *RepairDraft) place(p *PlannedMessage) []byte {
	if p.RanAt.IsZero() {
		return fmt.Appendf(nil, "%012d", d.added)
	}
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(p.RanAt.UnixMicro())), uint64(d.added)) //nolint:gosec // G115: neither is negative.
}

// KeptJobs returns the job that each of the keys keeps, in their order.
func (d *RepairDraft) KeptJobs(ctx context.Context, keys []PlannedKey) ([]sqlstore.KeptJob, error) {
	stored := make([]sqlstore.Key, len(keys))
	for i := range keys {
		stored[i] = sqlstore.Key{Tenant: keys[i].Tenant, Consumer: d.repair.Consumer, MessageKey: keys[i].MessageKey}
	}
	return sqlstore.ReadKeptJobs(ctx, d.admin.read, stored)
}

// marked returns a copy of m with the headers of a replay and the repair's time. It removes the header that marks a
// resent message, because the operator has chosen to run m.
func (d *RepairDraft) marked(m *broker.Message) *broker.Message {
	marked := *markedAsReplay(m, d.repair.PlannedAt)
	marked.Headers = handling.WithoutHeaders(marked.Headers, handling.HeaderRepaired, handling.HeaderResent)
	marked.Headers = append(marked.Headers, broker.Header{Name: handling.HeaderRepaired, Value: []byte(d.repair.PlannedAt.UTC().Format(time.RFC3339Nano))})
	return &marked
}

// laneHash returns the hash under which a lane is stored, or nil for no lane. A collision is harmless: the keys of the
// two lanes only wait for each other.
func (d *RepairDraft) laneHash(lane string) *int64 {
	if lane == "" {
		return nil
	}
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(d.repair.ID + lane)) // It never fails.
	return new(int64(hash.Sum64() >> 1))
}

// readWork adds the Work of the planned keys to sum, and returns the ids of their scheduled messages, by tenant and key.
// A key that has been handled schedules no further messages.
func (d *RepairDraft) readWork(ctx context.Context, planned []PlannedMessage, sum *Work) (map[[2]string][]string, error) {
	keys := make([]PlannedKey, len(planned))
	var purged []sqlstore.Key
	for i := range planned {
		keys[i] = planned[i].PlannedKey
		if keys[i].HandledAt.IsZero() {
			purged = append(purged, sqlstore.Key{Tenant: keys[i].Tenant, MessageKey: keys[i].MessageKey})
		}
	}
	if len(purged) > 0 {
		var called int
		if err := d.admin.read(ctx, sqlstore.CountCalled(d.repair.Consumer, purged, &called)); err != nil {
			return nil, err
		}
		sum.Calls += called
	}
	if sum.Waiting == nil {
		sum.Waiting = map[string]int64{}
	}
	scheduled := map[[2]string][]string{}
	for tenant, list := range byTenant(keys) {
		args := []any{tenant, d.repair.Consumer, sqlstore.TextList(list)}
		var calls, unsent int
		// Count the keys' external calls and unpublished outbox messages, and list their scheduled messages. The
		// conditions are shared with Undo, and only select rows by key.
		err := d.admin.read(ctx,
			statement(`select count(*) from @inbox_steps where `+undoneRows("inbox_steps")+` and `+sqlstore.HasCalled, args...).Scan(&calls),
			statement(`select count(*) from @inbox_outbox where `+causedByKeys, args...).Scan(&unsent),
			statement(`select message_key, message_id, destination from @inbox_scheduled where `+causedByKeys, args...).Each(func(rows sqlstore.Rows) error {
				var key, id, destination string
				err := rows.Scan(&key, &id, &destination)
				sum.Waiting[destination]++
				scheduled[[2]string{tenant, key}] = append(scheduled[[2]string{tenant, key}], id)
				sum.Unsent++
				return err
			}))
		if err != nil {
			return nil, err
		}
		sum.Calls += calls
		sum.Unsent += unsent
	}
	return scheduled, nil
}

// Overtake marks as overtaken all keys of these lanes that were added so far.
func (d *RepairDraft) Overtake(ctx context.Context, lanes iter.Seq[string]) error {
	var hashes []int64
	for lane := range lanes {
		hashes = append(hashes, *d.laneHash(lane))
	}
	if d.added == 0 || len(hashes) == 0 {
		return nil
	}
	mark := sqlstore.Change{Table: "inbox_repair_keys", As: "r", Where: `lane_hash {in-ids $1} and not overtaken {replan}`, Set: `overtaken = true`}
	return d.write(ctx, mark.With(sqlstore.IDList(hashes)))
}

// Len returns the number of added keys.
func (d *RepairDraft) Len() int64 { return d.added }

// Finish makes the plan ready to run. Call it when no candidate is left.
func (d *RepairDraft) Finish(ctx context.Context) (Repair, error) {
	r := &d.repair
	err := d.admin.read(ctx, statement(`select count(*), count(k.lane_hash), count(*) filter (where k.overtaken) from `+ofRepair, r.ID).
		Scan(&r.Keys, &r.InLanes, &r.Overtaken))
	if err != nil {
		return Repair{}, err
	}
	record, err := d.admin.newRecord(ctx, &PastAction{Action: "repair plan", Consumer: r.Consumer})
	if err != nil {
		return Repair{}, err
	}
	r.State = RepairPlanned
	r.Left = r.Keys
	finish := statement(`update @inbox_repairs set state = $2, key_count = $3, overtaken_count = $4 where consumer = $1`, r.Consumer, string(r.State), r.Keys, r.Overtaken)
	return *r, d.write(ctx, append(r.recordAs(record, fmt.Sprintf("from %s, take-back %q, keys: %d", r.Source, r.TakeBack, r.Keys)), finish)...)
}

// Discard deletes an unfinished plan.
func (d *RepairDraft) Discard(ctx context.Context) error { return d.write(ctx, d.repair.deletes()...) }

// ProposeHandled adds as candidates the stored keys that the consumer has handled from since up to, but not including,
// before. It returns their number.
//
// In a large inbox it reads the rows that expire no earlier than a key of that period, so its cost grows with the traffic
// since then. It reads the whole inbox if the consumer keeps keys forever, or has no key from before the period. It
// allows for a change of the consumer's retention, but can miss keys if the retention was shorter in the period than both
// before and after it.
func (d *RepairDraft) ProposeHandled(ctx context.Context, since, before time.Time) (n int, err error) {
	firstExpiry, err := d.admin.firstExpiry(ctx, d.repair.Consumer, since)
	if err != nil {
		return 0, err
	}
	from := `@inbox as i where`
	args := []any{d.repair.Consumer, since.UnixMicro(), before.UnixMicro(), d.repair.ID}
	if !firstExpiry.IsZero() {
		from = `@inbox as i {indexed-by inbox_expiry} where i.expires_at >= {time $5} and`
		args = append(args, firstExpiry.UnixMicro())
	}
	err = d.write(ctx, statement(`insert into @inbox_repair_keys (`+candidateColumns+`)
select i.tenant, i.consumer, i.message_key, cast($4 as text), {empty}, i.processed_at, i.source, i.position
from `+from+` {filter i.consumer = $1 and i.status = 'done' and i.processed_at >= {time $2} and i.processed_at < {time $3}} {replan}`, args...).Count(&n))
	return n, err
}

const (
	// smallInbox is the number of rows up to which ProposeHandled reads them all.
	smallInbox = 5000
	// retentionSample is how many keys firstExpiry reads to find the retention that applied to them. One key would not
	// do, because its event time may lie in the future, which makes it expire later.
	retentionSample = 50
)

// firstExpiry returns a lower bound for the expiry of the keys that were handled at or after since. It returns zero if
// all rows must be read.
//
// The time of handling has no index, but a key expires no earlier than one retention after it was handled. There is no
// upper bound, because the retention of a message with a future event time starts at that time.
//
// The retention may have been shorter in the past. For example, it is 7 days now, and since is the 10th. The keys that
// expire just before the 17th show a retention of 2 days, so the bound moves to the 12th. If the keys that expire just
// before the 12th show 2 days too, the bound stays there.
func (a *Admin) firstExpiry(ctx context.Context, consumer string, since time.Time) (time.Time, error) {
	var isSmall bool
	var retention int64
	err := a.read(ctx, statement(`select not exists (select 1 from @inbox limit 1 offset $1)`, smallInbox).Scan(&isSmall),
		statement(`select coalesce(retention_us, 0) from @inbox_consumers where consumer = $1`, consumer).Scan(&retention))
	if err != nil || isSmall || retention <= 0 {
		return time.Time{}, err
	}
	for {
		bound := since.Add(time.Duration(retention)*time.Microsecond - expirySlack)
		shown, err := sqlstore.Query(ctx, a.read, statement(`select {micros i.expires_at - i.processed_at} from @inbox as i {indexed-by inbox_expiry}
where {filter i.consumer = $1 and i.status = 'done'} {replan} and i.expires_at < $2 order by i.expires_at desc limit $3`, consumer, bound, retentionSample),
			func(microseconds *int64) []any { return []any{microseconds} })
		if err != nil || len(shown) == 0 { // The earlier keys may have no expiry.
			return time.Time{}, err
		}
		shortest := slices.Min(shown)
		if isUnchanged := shortest > retention-expirySlack.Microseconds(); isUnchanged {
			return bound, nil
		}
		retention = shortest
	}
}

// Correction is a new version of a message, which a repair in the sending service has sent. Here it has become a
// conflict, or a dead letter with the reason inbox.ReasonResent. Of several for one key, only the newest counts.
type Correction struct {
	// Row is the correction's dead letter, and At the time of the sender's repair.
	Row *driver.ParkedRecord
	At  time.Time

	// rows are the dead letters of all corrections of the key.
	rows []int64
}

// isDeadConflict selects the dead letters p that hold a second message under a key: conflicts and resent messages.
const isDeadConflict = `p.state = 'dead' and p.reason in ` + secondMessageReasons

// Corrections reads the consumer's next page of conflicts, beginning after the parked row with the id after. It returns
// the corrections among them in the order of their arrival. Pass last to the next call; it is zero at the end.
func (d *RepairDraft) Corrections(ctx context.Context, after int64) (found []Correction, last int64, err error) {
	const limit = 100
	ids, err := d.ids(ctx, `p.consumer = $1 and p.id > $2 and `+isDeadConflict+` {replan} order by p.id limit $3`, d.repair.Consumer, after, limit)
	if err != nil {
		return nil, 0, err
	}
	for _, last = range ids {
		c, err := d.readCorrection(ctx, last)
		if err == nil && c.Row != nil {
			err = d.compareCorrections(ctx, &c)
		}
		if err != nil {
			return nil, 0, err
		}
		if c.Row != nil {
			found = append(found, c)
		}
	}
	return found, last, nil
}

// compareCorrections compares c with the other corrections of its key. It clears c.Row if one of them is newer, and
// otherwise lists them all in c.rows.
func (d *RepairDraft) compareCorrections(ctx context.Context, c *Correction) error {
	ids, err := d.ids(ctx, isPlannedKey+` and {filter `+isDeadConflict+` and p.id <> $4} {replan}`, c.Row.Tenant, c.Row.Consumer, c.Row.MessageKey, c.Row.ID)
	c.rows = []int64{c.Row.ID}
	for i := 0; i < len(ids) && err == nil; i++ {
		var other Correction
		other, err = d.readCorrection(ctx, ids[i])
		switch {
		case other.Row == nil:
		case other.At.After(c.At), other.At.Equal(c.At) && other.Row.ID > c.Row.ID:
			c.Row = nil
			return nil
		default:
			c.rows = append(c.rows, other.Row.ID)
		}
	}
	return err
}

// readCorrection returns no Row if the dead letter is gone, or does not come from a repair.
func (d *RepairDraft) readCorrection(ctx context.Context, id int64) (Correction, error) {
	row, err := d.admin.store.GetParked(ctx, id)
	if errors.Is(err, inbox.ErrNotFound) {
		return Correction{}, nil
	} else if err != nil {
		return Correction{}, err
	}
	text, _ := row.Message.Headers.Get(handling.HeaderRepaired)
	if at, err := time.Parse(time.RFC3339Nano, string(text)); err == nil {
		return Correction{Row: row, At: at}, nil
	}
	return Correction{}, nil
}

// ids returns the ids of the parked rows p that where selects.
func (d *RepairDraft) ids(ctx context.Context, where string, args ...any) ([]int64, error) {
	return sqlstore.Query(ctx, d.admin.read, statement(`select p.id from @inbox_parked as p where `+where, args...), func(id *int64) []any { return []any{id} })
}
