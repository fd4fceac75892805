package operations

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/keyfunc"
)

// This file replaces a parked message's body, and retries it. The type Admin is declared in admin.go.

// ErrNotCorrectable is wrapped by the error of Admin.Correct if the message or the new body rules a correction out.
var ErrNotCorrectable = errors.New("the message cannot be corrected")

// IsOvertaken reports whether p is a dead letter after which a later message of its lane has run.
func IsOvertaken(p *driver.ParkedRecord) bool { return p.State == driver.ParkedDead && p.Overtaken }

// NotRetried is the PastAction.Detail of a correction that has left its message a dead letter. It is a stored format.
const NotRetried = "not retried, because it is overtaken"

// Correct implements inboxadmin.Admin.Correct. It replaces the body of a failed message, and retries the message.
func (a *Admin) Correct(ctx context.Context, p *driver.ParkedRecord, body []byte) error {
	_, err := a.CorrectAndLocate(ctx, p, body)
	return err
}

// CorrectAndLocate replaces a parked message's body like Correct, and returns the stored key under which History shows
// the correction. If the message had no valid key, that is the key of the new body. If only the consumer can derive this
// key, the result is the placeholder under which the message is stored until it runs.
func (a *Admin) CorrectAndLocate(ctx context.Context, p *driver.ParkedRecord, body []byte) (inbox.Key, error) {
	k := p.Key
	var err error
	if k.MessageKey, err = a.correct(ctx, p, body); err != nil {
		return inbox.Key{}, fmt.Errorf("inboxadmin: correct message %d: %w", p.ID, err)
	}
	return k, nil
}

// correct stores the new body and retries the message. A dead letter stays one if a later message of its lane (its
// ordering group) has overtaken it. recordedUnder is the message key under which the audit log has the correction.
func (a *Admin) correct(ctx context.Context, p *driver.ParkedRecord, body []byte) (recordedUnder string, _ error) {
	switch {
	case a.user == "" || a.user == programUser():
		return "", errors.New("a correction needs a user: call As")
	case p.State != driver.ParkedDead && p.State != driver.ParkedRetry:
		return "", fmt.Errorf("%w: it is no dead letter, and does not wait for a retry", ErrNotCorrectable)
	case p.Reason == inbox.ReasonConflict:
		return "", fmt.Errorf("%w: its key was handled with another body, so it would conflict again", ErrNotCorrectable)
	}
	m := *p.Message
	m.Body = body
	if _, marked := m.Headers.Get(inbox.HeaderCorrected); !marked {
		m.Headers = append(slices.Clone(m.Headers), broker.Header{Name: inbox.HeaderCorrected, Value: []byte("true")})
	}
	key, err := a.correctedKey(ctx, p, &m)
	if err != nil {
		return "", err
	}
	action := PastAction{Action: "correct"}
	staysDead := IsOvertaken(p)
	if staysDead {
		action.Detail = NotRetried
	}
	record, err := a.newRecord(ctx, &action)
	if err != nil {
		return "", err
	}
	marks, err := a.markTwins(ctx, p)
	if err != nil {
		return "", err
	}
	ids := []int64{p.ID}
	retried := a.newRetryHolds() // It delays the retry until the running handlers of the lane have ended.
	holds, err := retried.prepare(ctx, ids)
	if err != nil {
		return "", err
	}
	err = a.writeBetweenAttempts(ctx, func(run sqlstore.Runner) error {
		if err := lockUnchanged(ctx, run, p); err != nil {
			return err
		}
		statements := []sqlstore.Statement{record.insertParked(ids, withBody), {
			SQL: `update @inbox_parked set body = $2, headers = $3 where id = $1`, Args: []any{p.ID, sqlstore.NotNull(body), column.EncodeHeaders(m.Headers)},
		}}
		if column.IsKeyless(p.MessageKey) { // The original had no valid key, and is stored under a placeholder.
			statements = append(statements, leaveOriginalDiscarded(p, key)...)
		}
		if !staysDead {
			statements = append(statements, sqlstore.RetryRows(ids, holds)...)
		}
		return run(ctx, append(statements, marks...)...)
	})
	if err == nil && !staysDead {
		retried.committed(ctx, ids)
		retried.await(ctx)
	}
	if column.IsKeyless(p.MessageKey) {
		return cmp.Or(key, correctedName(p)), err
	}
	return p.MessageKey, err
}

var (
	errChanged = fmt.Errorf("%w: it has changed since it was read", ErrNotCorrectable)
	errLeased  = fmt.Errorf("%w: a process has leased it, and may be running it: try again when that attempt has ended", ErrNotCorrectable)
)

// lockUnchanged locks the row of p, so that no process can lease it before the correction commits.
func lockUnchanged(ctx context.Context, run sqlstore.Runner, p *driver.ParkedRecord) (err error) {
	var found, isLeased bool
	if p.State == driver.ParkedDead {
		found, err = sqlstore.LockDeadLetter(ctx, run, p)
	} else {
		found, isLeased, err = sqlstore.LockRetry(ctx, run, p)
	}
	switch {
	case err != nil:
		return err
	case !found:
		return errChanged
	case isLeased:
		return errLeased
	}
	return nil
}

// writeBetweenAttempts calls change in a transaction. If a process has leased the message, it tries again for up to 2 s,
// so that a short attempt can end.
func (a *Admin) writeBetweenAttempts(ctx context.Context, change func(sqlstore.Runner) error) error {
	const longest, interval = 2 * time.Second, 100 * time.Millisecond
	waiting, cancel := withinHalf(ctx, longest)
	defer cancel()
	for {
		if err := a.write(ctx, change); !errors.Is(err, errLeased) || !retry.Sleep(waiting, interval) {
			return err
		}
	}
}

// leaveOriginalDiscarded returns the statements for correcting a message that had no valid key, and so is stored under a
// placeholder. They give the message a new placeholder, and insert a discarded row under the old one. The corrected
// message runs under its new key, so without that row a redelivery of the original would be a new dead letter, and could
// be corrected again.
func leaveOriginalDiscarded(p *driver.ParkedRecord, key string) []sqlstore.Statement {
	name := correctedName(p)
	return []sqlstore.Statement{
		{SQL: `update @inbox_parked set message_key = $2 where id = $1`, Args: []any{p.ID, name}},
		{SQL: `insert into @inbox_parked (tenant, consumer, message_key, fingerprint, state, reason, error, message_id, source, position, parked_at, dead_at, updated_at)
select tenant, consumer, cast($2 as text), fingerprint, 'discarded', reason, cast($3 as text), message_id, source, position, parked_at, {now}, {now}
from @inbox_parked where id = $1`, Args: []any{p.ID, p.MessageKey, fmt.Sprint("replaced by the corrected message ", p.ID)}},
		{SQL: `update @inbox_actions set message_key = $3 where message_key = $2 and parked_id = $1`, Args: []any{p.ID, p.MessageKey, cmp.Or(key, name)}},
	}
}

// correctedName returns the placeholder key of a corrected message whose original had no valid key.
func correctedName(p *driver.ParkedRecord) string {
	sum := sha256.Sum256(fmt.Append(nil, p.MessageKey, p.ID))
	return column.Keyless(sum[:])
}

// correctedKey returns the stored key of the corrected message m, or "" if the consumer's key function is Go code.
// It rejects a key that differs from p's.
func (a *Admin) correctedKey(ctx context.Context, p *driver.ParkedRecord, m *broker.Message) (string, error) {
	consumers, err := a.Consumers(ctx)
	i := slices.IndexFunc(consumers, func(c Consumer) bool { return c.Name == p.Consumer })
	if i < 0 {
		return "", err
	}
	f, err := keyfunc.Parse(consumers[i].KeyDefinition)
	if err != nil {
		return "", nil //nolint:nilerr // Only the consumer can derive it.
	}
	key, err := keyfunc.Derive(f, m)
	if err != nil {
		return "", fmt.Errorf("%w: the new body has no valid key: %w", ErrNotCorrectable, err)
	}
	// had is the key that the corrected message must keep. If the original has no valid key, any key is accepted.
	had := p.MessageKey
	if p.Reason == inbox.ReasonInvalidKey || column.IsKeyless(had) { // An earlier correction or a new key function may have given it a valid key.
		if had, err = keyfunc.Derive(f, p.Message); err != nil {
			had = key
		}
		had = column.Key(had)
	}
	original, _ := keyfunc.Derive(f, p.Message) // While the key changes, the row may have the key of the other function.
	if column.Key(key) != had && key != original {
		return "", fmt.Errorf("%w: the new body has the key %q, so it is another message: publish it, and discard this one", ErrNotCorrectable, key)
	}
	return had, nil
}

// markTwins applies to a message p without a valid key. It finds the parked copies of p that are stored under a real
// key, and returns the statements that add column.HeaderMayHaveRun to them. That header makes the consumer check
// whether their key may have been purged. The corrected p gets another fingerprint, so its run leaves the copies
// parked, and they could run after its key has expired.
//
// Only the consumer may be able to derive the copies' key, so the query reads all parked messages of the consumer.
func (a *Admin) markTwins(ctx context.Context, p *driver.ParkedRecord) (marks []sqlstore.Statement, err error) {
	if !column.IsKeyless(p.MessageKey) {
		return nil, nil
	}
	const isTwin = `state <> 'discarded' and coalesce(body, {empty}) = $2 and coalesce(broker_key, {empty}) = $3`
	body := sqlstore.NotNull(p.Message.Body)
	brokerKey := sqlstore.NotNull(p.Message.Key)
	var ids []int64
	err = a.query(ctx, `select id, message_key from @inbox_parked where consumer = $1 and `+isTwin+` order by id`, func(rows sqlstore.Rows) error {
		var id int64
		var key string
		err := rows.Scan(&id, &key)
		if !column.IsKeyless(key) {
			ids = append(ids, id)
		}
		return err
	}, p.Consumer, body, brokerKey)
	if err != nil {
		return nil, fmt.Errorf("look for copies of the message: %w", err)
	}
	for _, id := range ids {
		twin, err := a.store.GetParked(ctx, id)
		if errors.Is(err, inbox.ErrNotFound) {
			continue
		} else if err != nil {
			return nil, err
		}
		headers := twin.Message.Headers
		if _, marked := headers.Get(column.HeaderMayHaveRun); !marked {
			headers = append(headers, broker.Header{Name: column.HeaderMayHaveRun, Value: []byte("true")})
			marks = append(marks, statement(`update @inbox_parked set headers = $4 where id = $1 and `+isTwin, id, body, brokerKey, column.EncodeHeaders(headers)))
		}
	}
	return marks, nil
}
