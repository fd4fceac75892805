package bench

import (
	"context"
	"testing"

	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The raw contestant is comparable with ackafter only if it writes the same rows.
func TestRawWritesTheSameRows(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	s := addresses{postgres: servers.PostgresDurable(t), brokers: servers.Kafka(t)}
	// Everything but what differs from run to run.
	const query = `select md5(string_agg(concat_ws('~', tenant, consumer, message_key, status, encode(fingerprint, 'hex'), message_id, source,
  position, event_time, split_part(worker, ':', 1), trace_id, attempts, result, round(extract(epoch from expires_at - processed_at))), '/'
  order by message_key)) from inbox`
	seen := map[string]string{}
	var cs []chain
	for _, name := range []string{"single", "raw-single"} {
		c, p, ok := findPass(chains(), name)
		if !ok {
			t.Fatalf("there is no %s", name)
		}
		consume := p.consume
		p.consume = func(ctx context.Context, j *job) error {
			if err := consume(ctx, j); err != nil {
				return err
			}
			var rows string
			err := j.pool.QueryRow(ctx, query).Scan(&rows)
			seen[name] = rows
			return err
		}
		cs = append(cs, chain{keys: c.keys, again: c.again, passes: []pass{p}})
	}
	if _, err := measure(t.Context(), s, options{events: minEvents, reps: 1}, cs, t.Output()); err != nil {
		t.Fatal(err)
	}
	for name, rows := range seen {
		if rows != seen["single"] {
			t.Errorf("%s writes other rows than single", name)
		}
	}
	if len(seen) != 2 {
		t.Errorf("rows of %d contestants, want 2", len(seen))
	}
}
