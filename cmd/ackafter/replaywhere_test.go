package main

import (
	"testing"
)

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
