package shop_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
)

// operate runs the ackafter command on the shop's database.
func (s *shop) operate(args ...string) string {
	s.Helper()
	return kit.MustRun(s.T, s.command, append(args, "--database", s.database)...)
}

// allShow waits until each instance is ready and its Health has the text.
func (s *shop) allShow(text string) {
	s.Helper()
	for _, i := range s.instances {
		kit.Eventually(s, kit.ShopPatience, "an instance is ready and shows "+text, func() bool {
			status, page := s.get(i.admin, "/health")
			return status == http.StatusOK && kit.Holds(page, text)
		})
	}
}

// A constraint stands for a bad deployment. The breaker keeps the messages from using their attempts.
func everyHandlerFails(s *shop) {
	s.open(2, 4)
	s.progress(byConsumer)
	s.exec(s.either("alter table ledger add constraint broken check (cents < 0) not valid",
		"create trigger broken before insert on ledger for each row signal sqlstate '45000'"))
	s.shows("/health", "the circuit breaker has tripped", `"problems":[]`)
	kit.Eventually(s, kit.ShopPatience, "stats shows the pause", func() bool { return kit.Holds(s.operate("stats"), "breaker") })
	s.progress(byAPI, byWebhook)
	if n := s.count("inbox_parked where state = 'dead'"); n > 0 {
		s.Errorf("%d dead letters", n)
	}
	s.exec(s.either("alter table ledger drop constraint broken", "drop trigger broken"))
}

func pausedWebhookAndOutbox(s *shop) {
	s.open(2, 4)
	s.progress(byConsumer)
	s.operate("outbox", "pause", "events")
	s.allShow(`"pause":{"reason":"operator"`)
	records := s.topic.Records()
	s.progress(byAPI, byWebhook, "inbox_outbox")
	s.operate("pause", "payments")
	s.allShow("an operator has paused it")
	kit.Eventually(s, kit.ShopPatience, "webhooks are refused", func() bool { return s.refusals.Load() > 0 })
	if more := s.topic.Records() - records; more > 0 {
		s.Errorf("%d messages were published during the pause", more)
	}
	s.operate("resume", "payments")
	s.operate("outbox", "resume", "events")
}

// shopLease is how long the broker lends a message in the long pauses.
const shopLease = 4 * time.Second

// longPause pauses the ledger for ten leases, and restarts the instances meanwhile. The ledger is slow, so the
// instances hold messages when the pause begins. finish shows that the broker has dropped none.
func longPause(s *shop) {
	s.flags = []string{"-lease", shopLease.String()}
	s.open(2, 4)
	restore := s.slowDown("ledger", 500*time.Millisecond)
	s.progress(byConsumer)
	s.operate("pause", "ledger", "--note", "a test")
	end := time.After(10 * shopLease)
	s.allShow("an operator has paused it")
	restore()
	s.progress(byAPI, byWebhook)
	<-time.After(2 * shopLease)
	booked := s.count("ledger")
	for _, i := range s.instances {
		if err := i.End(syscall.SIGTERM); err != nil {
			s.Errorf("an instance stopped with %v", err)
		}
		s.start(i)
	}
	s.closing.Store(true)
	s.customers.Wait()
	<-end // This is the length of the pause.
	s.allShow("an operator has paused it")
	if more := s.count("ledger") - booked; more > 0 {
		s.Errorf("%d events were booked during the pause", more)
	}
	waiting := regexp.MustCompile(`"state": "paused",\s+"state_since": "[^"]+",\s+"lag": [1-9]\d+`)
	kit.Eventually(s, kit.ShopPatience, "stats shows the queue's backlog", func() bool { return waiting.MatchString(s.operate("stats", "--consumer", "ledger", "--json")) })
	s.operate("resume", "ledger")
	s.closing.Store(false)
	s.customers.Go(s.buy)
}

func longPauseOnRabbitMQ(s *shop) {
	own, server := servers.OwnRabbitMQ(s.T)
	own.Control(s.T, "eval", fmt.Sprintf("application:set_env(rabbit, consumer_timeout, %d), application:set_env(rabbit, channel_tick_interval, 500).", shopLease.Milliseconds()))
	s.queue.broker, s.queue.name = server.URL, kit.NewRabbitQueue(s.T, server, "quorum", amqp.Table{"x-delivery-limit": 3}, nil).Queue
	longPause(s)

	file := filepath.Join(s.TempDir(), "one.jsonl")
	if err := os.WriteFile(file, []byte("{}\n"), 0o600); err != nil {
		s.Fatal(err)
	}
	dryRun := []string{"replay", "run", "file:" + file, "--plain-bodies", "--dry-run", "--rabbitmq-url", server.URL, "--to"}
	s.operate(append(dryRun, "rabbitmq:"+s.queue.name)...)
	if out, err := exec.CommandContext(s.Context(), s.command, append(dryRun, "rabbitmq:missing")...).CombinedOutput(); err == nil || !kit.Holds(string(out), "no queue 'missing'") {
		s.Errorf("a dry run to a missing queue: %v, %s", err, out)
	}
}

func longPauseOnSQS(s *shop) {
	dead := kit.NewSQSQueue(s.T, false, nil)
	q := kit.NewSQSQueue(s.T, false, map[string]string{"RedrivePolicy": fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":3}`, dead.ARN())})
	s.queue.broker, s.queue.name = q.Address, q.Name
	longPause(s)
}
