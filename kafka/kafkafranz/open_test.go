package kafkafranz

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/ackafter/ackafter/kafka"
)

// The tests that need a broker are in integration_test and recipes/kafkaswitch.

var errNoNetwork = errors.New("this test has no network")

// openOffline returns the error of an Open whose context has ended.
func openOffline(t *testing.T, cfg *Config, opts ...kgo.Opt) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	offline := kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, errNoNetwork })
	_, err := Open(ctx, []string{"kafka.invalid:9092"}, "billing", []string{"orders"}, cfg, append(opts, offline)...)
	return err
}

func TestRefusedOptions(t *testing.T) {
	t.Parallel()
	callback := func(context.Context, *kgo.Client, map[string][]int32) {}
	for name, opt := range map[string]kgo.Opt{
		"GreedyAutoCommit":     kgo.GreedyAutoCommit(),
		"AutoCommitInterval":   kgo.AutoCommitInterval(time.Second),
		"AutoCommitMarks":      kgo.AutoCommitMarks(),
		"AutoCommitCallback":   kgo.AutoCommitCallback(func(*kgo.Client, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {}),
		"ConsumeResetOffset":   kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		"ConsumeStartOffset":   kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()),
		"AdjustFetchOffsetsFn": kgo.AdjustFetchOffsetsFn(new(member).resume),
		"OnOffsetsFetched":     kgo.OnOffsetsFetched(new(member).onOffsetsFetched),
		"OnPartitionsAssigned": kgo.OnPartitionsAssigned(callback),
		"OnPartitionsRevoked":  kgo.OnPartitionsRevoked(callback),
		"OnPartitionsLost":     kgo.OnPartitionsLost(callback),
		"BlockRebalanceOnPoll": kgo.BlockRebalanceOnPoll(),
		"ConsumerGroup":        kgo.ConsumerGroup("other"),
		"ConsumeTopics":        kgo.ConsumeTopics("other"),
	} {
		if err := openOffline(t, nil, opt); !strings.Contains(fmt.Sprint(err), "kgo."+name+" is not allowed") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestAcceptedOptions(t *testing.T) {
	t.Parallel()
	clients := 0
	err := openOffline(t, nil, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(), kgo.InstanceID("a"),
		kgo.FetchMaxBytes(200<<20), kgo.BrokerMaxReadBytes(300<<20), kgo.WithHooks(onNewClient(func(*kgo.Client) { clients++ })))
	if !errors.Is(err, context.Canceled) || clients != 1 {
		t.Errorf("got %v, and the user's hook saw %d clients", err, clients)
	}
}

func TestInvalidArguments(t *testing.T) {
	t.Parallel()
	some := []string{"kafka.invalid"}
	for name, row := range map[string]struct {
		brokers, topics []string
		group           string
	}{"brokers": {nil, some, "g"}, "topics": {some, []string{" "}, "g"}, "group": {some, some, ""}, "opts[0]": {some, some, "g"}} {
		if _, err := Open(t.Context(), row.brokers, row.group, row.topics, nil, nil); !strings.Contains(fmt.Sprint(err), "open: "+name) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestInvalidConfig(t *testing.T) {
	t.Parallel()
	for field, cfg := range map[string]*Config{
		"Start": {Start: 2}, "Lanes": {Lanes: -1}, "Framing": {Framing: 3}, "OnGap": {OnGap: 2}, "OnReset": {OnReset: 2},
		"DrainTimeout": {DrainTimeout: 10 * time.Second}, "RequestTimeout": {RequestTimeout: -1}, "CloseTimeout": {CloseTimeout: -1},
		"CommitInterval": {CommitInterval: 1}, "WatchInterval": {WatchInterval: -1}, "BufferBytes": {BufferBytes: -1},
		"Hooks[0]": {Hooks: []kafka.Hook{1}},
	} {
		if err := openOffline(t, cfg, kgo.RebalanceTimeout(10*time.Second)); !strings.Contains(fmt.Sprint(err), "config: "+field+" = ") {
			t.Errorf("%s: got %v", field, err)
		}
	}
}

func TestConfigDefaults(t *testing.T) {
	t.Parallel()
	want := &Config{
		DrainTimeout: 30 * time.Second, RequestTimeout: 10 * time.Second, CloseTimeout: 10 * time.Second, CommitInterval: time.Second,
		CommitCount: 1000, WatchInterval: 10 * time.Second, MaxAhead: 10_000, BufferBytes: 2 << 20, Logger: slog.Default(),
	}
	if got := (*Config)(nil).withDefaults(time.Hour); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
	off := (&Config{DrainTimeout: -1, CommitInterval: -1, CommitCount: -1, MaxAhead: -1}).withDefaults(time.Hour)
	if off.DrainTimeout != 0 || off.CommitInterval != 0 || off.CommitCount != 0 || off.MaxAhead != 0 {
		t.Errorf("negative values give %+v", off)
	}
}
