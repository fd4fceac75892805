package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
)

func TestConditions(t *testing.T) {
	t.Parallel()
	m := &broker.Message{
		ID: "m1", Key: []byte("\xff|1"), Headers: broker.Headers{{Name: "Kind", Value: []byte("a")}, {Name: "kind", Value: []byte("b")}},
		Body: []byte("\ufeff" + ` {"t\u0079pe":"p\u0061id","odd":"=a,|\\ \"\n","a.b=c,d":1,"n":1.50,"s":"1.50","big":9007199254740993,` +
			`"empty":"","null":null,"ok":true,"items":[ 1 , {"sku":"x"} ]}`),
	}
	for text, want := range map[string]verdict{
		"json:type=paid":            fieldMatches,
		"json:type;v1=paid":         fieldMatches,
		"json:type=Paid":            fieldDiffers,
		"json:Type=paid":            fieldAbsent,
		"json:type.x=paid":          fieldAbsent,
		"json:odd==a,|\\ \"\n":      fieldMatches,
		`json:a\.b\=c\,d=1`:         fieldMatches,
		"json:n=15e-1":              fieldMatches,
		"json:s=1.5":                fieldDiffers,
		"json:big=9007199254740992": fieldDiffers,
		"json:empty=":               fieldMatches,
		"json:null=null":            fieldMatches,
		"json:ok=true":              fieldMatches,
		"json:items.1.sku=x":        fieldMatches,
		"json:items.2=x":            fieldAbsent,
		"json:items=x":              fieldDiffers,
		"header:KIND=b":             fieldMatches,
		"header:other=":             fieldAbsent,
		"broker-key=\xff|1":         fieldMatches,
		"message-id=m1":             fieldMatches,
		"unwrap(gzip|json:n)=1":     bodyUnreadable,
	} {
		conditions, err := parseConditions([]string{text})
		stopOn(t, err)
		if got := conditions[0].test(m); got != want {
			t.Errorf("%q: verdict %d, want %d", text, got, want)
		}
	}
}

func TestBadConditionsOpenNothing(t *testing.T) {
	t.Parallel()
	term := &terminal{t: t}
	for _, text := range []string{
		"", "json:type", "type=paid", "json:=1", "json:a..b=1", "json:$.a=1", "json:a,b=1", "json:a!=1", "json:a>=1", "json:a = 1", "header:=1", "broker-key:a=1",
	} {
		term.run("replay", "plan", "file:absent", "--consumer", "c", "--where", text).expect(t, exitUsage, "--where")
		term.run("replay", "run", "file:absent", "--to", "kafka:o", "--where", text).expect(t, exitUsage, "--where")
	}
}

func TestReplayPlanWhere(t *testing.T) {
	t.Parallel()
	term := replayTerminal(t)
	plan := func(flags ...string) output {
		return term.run(append([]string{"replay", "plan", "file:" + ordersFile(t), "--consumer", "billing"}, flags...)...)
	}
	plan("--where=json:id=new", "--where=json:id=done").rows(t, "4 messages from", "matched 4 of 6 messages read")
	plan("--where=json:id=new", "--where=json:n=2", "--json").rows(t, `"where": { "read": 6, "matched": 1,`, `"field": "json:n", "present": 2, "matched": 2`)
	plan("--where=json:id=new", "--limit=2").rows(t, "matched 2 of 4 messages", "not read to its end")
	plan("--where=json:id=a,b", "--where=json:typo=1").expect(t, exitNotFound, "json:id exists in 5 messages, but", "json:typo exists in no message", "matches --where")
}

func TestReplayRunWhereResumes(t *testing.T) {
	t.Parallel()
	_, brokers := fakeKafka(t)
	first, o := saveRange(t, "kafka:orders", brokers, "--where=json:id=new", "--limit=1")
	o.expect(t, exitOK, "--from-offset 0=2,1=0 --to-offset 0=3,1=3")
	rest, o := saveRange(t, "kafka:orders", brokers, "--where=json:id=new", "--from-offset=0=2,1=0", "--to-offset=0=3,1=3")
	o.expect(t, exitOK, "matched 1 of 4", "left out 1 message whose body")
	if len(first) != 1 || len(rest) != 1 || first[0].ID+" "+rest[0].ID != "orders/0/1 orders/1/1" {
		t.Errorf("saved %+v and %+v", first, rest)
	}
	// The check of a file does not count its messages twice.
	_, o = saveRange(t, "file:"+ordersFile(t), "--where=json:id=new")
	o.expect(t, exitOK, "matched 3 of 6")
}

// slowQueue delivers one message a second.
type slowQueue struct {
	broker.Source
	left int
	body []byte
}

func (q *slowQueue) Receive(ctx context.Context, _ int) ([]*broker.Delivery, error) {
	if q.left == 0 {
		<-ctx.Done()
	}
	if err := cli.Sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	q.left--
	return []*broker.Delivery{{Message: &broker.Message{Body: q.body}}}, nil
}

func (*slowQueue) Describe(context.Context) broker.Description { return broker.Description{Lag: 25} }

func TestUnselectedMessagesCountForAQueuesLimits(t *testing.T) {
	t.Parallel()
	conditions, err := parseConditions([]string{"broker-key=k"})
	stopOn(t, err)
	for _, c := range []struct {
		queue slowQueue
		note  string
		early bool
	}{
		{slowQueue{left: 20}, "About 5 more messages could not be read yet", false},
		{slowQueue{left: 2 * maxHeld}, "matched 0 of 10,000 messages", true},
		{slowQueue{left: 100, body: make([]byte, 1<<20)}, "matched 0 of 64 messages", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var progress strings.Builder
			b := &brokers{p: newProgram(nil, nil, &progress)}
			r := newReplaySource(b, &queueRange{Source: &c.queue, idle: defaultIdle}, conditions)
			if _, err := r.source.Receive(t.Context(), 10); !errors.Is(err, io.EOF) || r.endsEarly() != c.early {
				t.Errorf("ends with %v, early: %t", err, r.endsEarly())
			}
			output{stdout: strings.Join(r.allNotes(), "\n"), stderr: progress.String()}.expect(t, exitOK, c.note, "read 5 messages, 0 matched")
		})
	}
}
