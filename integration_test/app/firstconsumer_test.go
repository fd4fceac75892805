package app_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// commandsOf returns the arguments of each ackafter command on a page of the manual.
func commandsOf(t *testing.T, page string) (commands [][]string) {
	t.Helper()
	text := kit.OrFatal(os.ReadFile("../../docs/" + page))(t)
	word := regexp.MustCompile(`'[^']*'|\S+`)
	for _, line := range regexp.MustCompile(`(?m)^    ackafter (.*)`).FindAllStringSubmatch(string(text), -1) {
		var args []string
		for _, arg := range word.FindAllString(line[1], -1) {
			args = append(args, strings.Trim(arg, "'"))
		}
		commands = append(commands, args)
	}
	return commands
}

// The reader runs the program of docs/getting-started.md, and then the commands of that page, failures.md and keys.md.
func TestFirstConsumer(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	database := servers.Postgres(t)
	pool := kit.OpenPool(t, database)
	orders := kit.NewTopic(t, servers.Kafka(t), 1)
	billing := &kit.Process{
		T: t, Path: kit.Build(t, "examples/billing"), Log: filepath.Join(t.TempDir(), "billing.log"),
		Args: []string{"-database", database, "-brokers", orders.Brokers[0], "-topic", orders.Name, "-group", orders.Name},
	}
	program := kit.Build(t, "cmd/ackafter")
	follow := func(args []string, want string) {
		t.Helper()
		if out := kit.MustRun(t, program, append(args, "--database", database)...); !strings.Contains(out, want) {
			t.Errorf("ackafter %q does not print %q:\n%s", args, want, out)
		}
	}
	publish := func(event string) {
		kafkatest.Produce(t, orders.Brokers, orders.Name, kafkago.Message{Value: []byte(event)})
		kit.Eventually(t, patience, "the event is acked", func() bool { return orders.Lag(orders.Name) == 0 })
	}

	billing.Start()
	publish(`{"orderId":"A1","eventType":"paid","amount":1999}`)
	publish(`{"orderId":"A1","eventType":"paid","amount":1999}`)
	follow(commandsOf(t, "getting-started.md")[0], "kafka:"+orders.Name+"/0")

	publish(`{"orderId":"A2","eventType":"paid","amount":-1}`)
	failures := commandsOf(t, "failures.md")
	follow(failures[0], "the amount is negative")
	follow(failures[1], "retried")
	kit.Eventually(t, patience, "the retry has failed", func() bool {
		return kit.Count(t, pool, "select count(*) from inbox_parked where state = 'dead'") == 1
	})
	follow(failures[2], "discarded")

	publish(`{"orderId":"A1","eventType":"paid","amount":2999}`)
	follow(commandsOf(t, "keys.md")[0], "A1|paid")

	if err := billing.End(syscall.SIGINT); err != nil {
		t.Errorf("the stop: %v\n%s", err, billing.Tail())
	}
	if got := kit.Count(t, pool, "select sum(amount) from bookings"); got != 1999 {
		t.Errorf("the bookings add up to %d, want 1999", got)
	}
}
