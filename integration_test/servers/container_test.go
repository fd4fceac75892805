package servers

import (
	"context"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/wait"
)

func TestKafkaContainerHasTheScriptsSettings(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("../services/kafka.sh")
	if err != nil {
		t.Fatal(err)
	}
	ofOneBroker := strings.NewReplacer("$1", "1", "$3", "1", "log.dirs=$2", "").Replace(string(script))
	settings := regexp.MustCompile(`(?m)^([a-z]+\.[a-z.]+)=(.*)$`).FindAllStringSubmatch(ofOneBroker, -1)
	if len(settings) == 0 {
		t.Fatal("the script has no settings")
	}
	for _, setting := range settings {
		variable := "KAFKA_" + strings.ToUpper(strings.ReplaceAll(setting[1], ".", "_"))
		if got := kafkaSettings("")[variable]; got != setting[2] {
			t.Errorf("%s is %q, and the script has %s", variable, got, setting[0])
		}
	}
}

func requestWith(t *testing.T, option testcontainers.CustomizeRequestOption) *testcontainers.GenericContainerRequest {
	t.Helper()
	request := &testcontainers.GenericContainerRequest{}
	if err := option(request); err != nil {
		t.Fatal(err)
	}
	return request
}

func TestLocalDaemonBindsOnlyLoopback(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]netip.Addr{"127.0.0.1": netip.MustParseAddr("127.0.0.1"), "docker.example": {}} {
		var config container.HostConfig
		requestWith(t, publish(host, "5432/tcp", "")).HostConfigModifier(&config)
		if got := config.PortBindings[network.MustParsePort("5432/tcp")][0].HostIP; got != want {
			t.Errorf("a daemon at %s binds %v, want %v", host, got, want)
		}
	}
}

func TestContainerGetsItsWholeTimeToStart(t *testing.T) {
	t.Parallel()
	whole := requestWith(t, awaitPostgres()).WaitingFor.(*wait.MultiStrategy)
	for _, step := range whole.Strategies {
		if limit := *step.(wait.StrategyTimeout).Timeout(); limit != containerTimeout {
			t.Errorf("%v gets %v", step, limit)
		}
	}
	start := time.Now()
	whole.Strategies = []wait.Strategy{wait.ForNop(func(ctx context.Context, _ wait.StrategyTarget) error {
		if deadline, _ := ctx.Deadline(); deadline.Sub(start) < containerTimeout {
			t.Errorf("the whole wait gets %v", deadline.Sub(start))
		}
		return nil
	})}
	if err := whole.WaitUntilReady(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
}
