package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestStats(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		orders(t, term)
		term.exec(fmt.Sprintf("update inbox_consumers set retention_us = %d where consumer = 'billing'", (24 * time.Hour).Microseconds()))
		for i := range 3 {
			term.insertKey(keyRow{consumer: "billing", key: fmt.Sprint("fresh", i), processed: ago(time.Duration(i) * 25 * time.Second), expires: ago(time.Duration(i)*25*time.Second - 24*time.Hour)})
		}
		term.insert("inbox_runs", []string{"consumer", "run_id", "started_at", "beat_at"}, "billing", "1-A", term.moment(ago(time.Hour)), term.moment(ago(time.Second)))
		term.insert("inbox_runs", []string{"consumer", "run_id", "started_at", "beat_at"}, "billing", "1-B", term.moment(ago(time.Hour)), term.moment(ago(time.Hour)))
		term.insert("inbox_horizons", []string{"consumer", "source", "position", "event_time", "updated_at"}, "billing", "kafka:orders/3", 41, term.moment(ago(time.Hour)), term.moment(ago(time.Minute)))
		term.insert("inbox_horizons", []string{"consumer", "source", "updated_at"}, "billing", "", term.moment(ago(time.Minute)))

		var got stats
		if err := json.Unmarshal([]byte(term.must("stats", "--json", "--partitions")), &got); err != nil {
			t.Fatal(err)
		}
		if got.Rows != 10 || got.Estimated || got.Bytes <= 0 || len(got.Consumers) != 2 || len(got.Horizons) != 2 {
			t.Fatalf("%+v", got)
		}
		b := got.Consumers[0]
		if b.Consumer != "billing" || b.Keys != 9 || b.Expired != 1 || *b.LastMinute != 3 || *b.LastHour != 4 || b.Instances != 1 ||
			b.Retry != 1 || b.Waiting != 0 || b.Dead != 2 || b.Conflicts != 1 || b.Duplicates != 2 || *b.RetentionSeconds != 86400 ||
			!b.OldestParked.Equal(ago(2*time.Hour)) || !b.OldestExpiry.Equal(ago(3*24*time.Hour)) {
			t.Errorf("%+v", b)
		}
		m := got.Consumers[1]
		if m.Consumer != "mailer" || m.Keys != 1 || m.Expired != 1 || m.LastMinute != nil || m.RetentionSeconds != nil || m.Dead != 1 {
			t.Errorf("%+v", m)
		}
		if h := got.Horizons[1]; h.Source != "kafka:orders/3" || *h.Position != 41 || !h.EventTime.Equal(ago(time.Hour)) {
			t.Errorf("%+v", h)
		}
		text := term.must("stats", "--partitions")
		for _, want := range []string{
			"inbox: 10 keys, ", "purge: none yet", "billing   9     1        3            4          1d", "mailer    1     1        -            -          forever",
			"billing   kafka:orders/3    41", "(whole consumer)",
		} {
			if !strings.Contains(text, want) {
				t.Errorf("the output lacks %q", want)
			}
		}
		if t.Failed() {
			t.Log(text)
		}
		if one := term.must("stats", "--consumer", "mailer"); strings.Contains(one, "billing") || !strings.Contains(one, "inbox: 1 keys") {
			t.Error(one)
		}
		term.run("stats", "--consumer", "search").expect(t, exitNotFound, `no such consumer`)
	})
}

// A database in which nothing has run yet, and one that was purged.
func TestStatsEmpty(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.run("stats", "--partitions").expect(t, exitOK, "inbox: 0 keys", "No consumer has a key")
		term.insertKey(keyRow{consumer: "billing", key: "old", expires: ago(time.Hour)})
		term.must("purge", "--grace", "0s")
		term.run("stats", "--partitions").expect(t, exitOK, "purge: by ackafter ", "No consumer has a key", "billing", "(whole consumer)")
	})
}
