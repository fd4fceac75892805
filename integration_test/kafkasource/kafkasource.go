// Package kafkasource lets one test run on both Kafka sources and both group protocols.
package kafkasource

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/kafka/kafkafranz"
)

// Source is what both sources have.
type Source interface {
	broker.Source
	broker.HealthReporter
	broker.Keeper
	broker.Describer
	Stats() kafka.Stats
	Throttled() bool
}

// Kind is a source and its group protocol.
type Kind string

// The kinds.
const (
	KafkaGo  Kind = "kafka-go"
	Franz    Kind = "franz-classic"
	Franz848 Kind = "franz-848"
)

// Lists of kinds.
var (
	All     = []Kind{KafkaGo, Franz, Franz848}
	OnFranz = []Kind{Franz, Franz848}
)

// Of returns the kind after which a test or one of its parents is named, or else KafkaGo.
func Of(t interface{ Name() string }) Kind {
	for _, kind := range OnFranz {
		if slices.Contains(strings.Split(t.Name(), "/"), string(kind)) {
			return kind
		}
	}
	return KafkaGo
}

// Open is kafka.Open, or kafkafranz.Open with the equivalent of cfg and then opts. TLS and SASL are not
// translated.
func (k Kind) Open(ctx context.Context, brokers []string, group string, topics []string, cfg *kafka.Config, opts ...kgo.Opt) (Source, error) {
	if k == KafkaGo {
		return kafka.Open(ctx, brokers, group, topics, cfg)
	}
	cfg = cmp.Or(cfg, &kafka.Config{})
	return kafkafranz.Open(ctx, brokers, group, topics, &kafkafranz.Config{
		Start: cfg.Start, Lanes: cfg.Lanes, Framing: cfg.Framing, OnGap: cfg.OnGap, OnReset: cfg.OnReset,
		DrainTimeout: cfg.DrainTimeout, RequestTimeout: cfg.RequestTimeout, CloseTimeout: cfg.CloseTimeout,
		CommitInterval: cfg.CommitInterval, CommitCount: cfg.CommitCount, WatchInterval: max(cfg.WatchInterval, 0),
		MaxAhead: cfg.MaxAhead, BufferBytes: cfg.BufferBytes, Logger: cfg.Logger, Hooks: cfg.Hooks,
	}, append(k.options(cfg), opts...)...)
}

func (k Kind) options(cfg *kafka.Config) []kgo.Opt {
	var opts []kgo.Opt
	add := func(isSet bool, opt kgo.Opt) {
		if isSet {
			opts = append(opts, opt)
		}
	}
	add(k == Franz848, kgo.ServerSideBalancer())
	add(cfg.ClientID != "", kgo.ClientID(cfg.ClientID))
	add(cfg.Dial != nil, kgo.Dialer(cfg.Dial))
	add(cfg.RequestTimeout > 0, kgo.RequestTimeoutOverhead(cfg.RequestTimeout))
	add(cfg.MaxBackoff > 0, kgo.RetryBackoffFn(func(tries int) time.Duration { return min(time.Duration(tries)*100*time.Millisecond, cfg.MaxBackoff) }))
	add(cfg.Isolation == kafka.ReadUncommitted, kgo.FetchIsolationLevel(kgo.ReadUncommitted()))
	add(cfg.HeartbeatInterval > 0, kgo.HeartbeatInterval(cfg.HeartbeatInterval))
	add(cfg.SessionTimeout > 0, kgo.SessionTimeout(cfg.SessionTimeout))
	add(cfg.RebalanceTimeout > 0, kgo.RebalanceTimeout(cfg.RebalanceTimeout))
	add(cfg.FetchWait > 0, kgo.FetchMaxWait(cfg.FetchWait))
	add(cfg.FetchBytes > 0, kgo.FetchMaxBytes(int32(cfg.FetchBytes)))
	return opts
}
