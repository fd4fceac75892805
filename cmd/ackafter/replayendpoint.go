package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/kafka"
)

// endpoint is a source or a target of a replay.
type endpoint struct {
	kind endpointKind
	// name of the topic, stream, queue or exchange; path of the file.
	name string
	// partition of a topic; -1 for all.
	partition int32
	text      string // as typed
}

type endpointKind string

const (
	onKafka    endpointKind = "kafka"
	onRabbitMQ endpointKind = "rabbitmq"
	onExchange endpointKind = "rabbitmq-exchange"
	onSQS      endpointKind = "sqs"
	inFile     endpointKind = "file"
)

// parseEndpoint parses an endpoint of one of the kinds. what names the argument in errors.
func parseEndpoint(what, text string, kinds ...endpointKind) (endpoint, error) {
	kind, name, ok := strings.Cut(text, ":")
	if text == "-" {
		kind = string(inFile)
		name = "-"
		ok = true
	}
	p := endpoint{kind: endpointKind(kind), name: name, partition: -1, text: text}
	switch {
	case !ok || !slices.Contains([]endpointKind{onKafka, onRabbitMQ, onExchange, onSQS, inFile}, p.kind):
		return p, cli.Usagef("%s %q: must begin with one of %s, and a colon", what, text, display.QuotedList(kinds))
	case !slices.Contains(kinds, p.kind):
		return p, cli.Usagef("%s %q: %s is not supported here: must begin with one of %s, and a colon", what, text, p.kind, display.QuotedList(kinds))
	case strings.TrimSpace(name) == "":
		return p, cli.Usagef("%s %q: the name is missing", what, text)
	}
	if p.kind != onKafka {
		return p, nil
	}
	topic, partition, one := strings.Cut(name, "/")
	if one {
		n, err := strconv.ParseInt(partition, 10, 32)
		if err != nil || n < 0 {
			return p, cli.Usagef("%s %q: the partition must be a number from 0", what, text)
		}
		p.partition = int32(n)
	}
	p.name = topic
	return p, nil
}

// brokers holds the flags for connecting to brokers.
type brokers struct {
	p                *program
	kafka, sasl      string
	tls              bool
	ca, cert, key    string // files
	rabbitmq         string
	region, endpoint string
	framing          string
	unwrapSNS        bool
}

// flags defines the flags for command and its subcommands.
func (b *brokers) flags(command *cobra.Command) {
	flags := command.PersistentFlags()
	flags.StringVar(&b.kafka, "brokers", "", "Kafka `brokers`, host:port, separated by commas (default: $"+environmentBrokers+")")
	flags.BoolVar(&b.tls, "kafka-tls", false, "connect to Kafka with TLS")
	flags.StringVar(&b.ca, "kafka-ca", "", "PEM `file` of trusted CA certificates; implies TLS (default: the system's)")
	flags.StringVar(&b.cert, "kafka-cert", "", "PEM `file` of the client certificate; implies TLS (default: none)")
	flags.StringVar(&b.key, "kafka-key", "", "PEM `file` of the client certificate's private key")
	flags.StringVar(&b.sasl, "kafka-sasl", "", "SASL `mechanism` for Kafka: plain, scram-sha-256, scram-sha-512 (default: no login)")
	flags.StringVar(&b.rabbitmq, "rabbitmq-url", "", "`URL` of RabbitMQ, amqp://user:password@host/vhost (default: $"+environmentRabbitMQ+")")
	flags.StringVar(&b.region, "sqs-region", "", "AWS `region` of the queue (default: from the AWS configuration)")
	flags.StringVar(&b.endpoint, "sqs-endpoint", "", "base `URL` of an SQS server outside AWS")
	complete(command, "kafka-sasl", saslMechanisms...)
}

// layerFlags defines the flags that say how a consumer's source reads bodies.
func (b *brokers) layerFlags(command *cobra.Command) {
	flags := command.PersistentFlags()
	framing := newChoice(&b.framing, "none", "confluent", "confluent-protobuf")
	flags.Var(framing, "kafka-framing", "the Framing of the consumer's Kafka source, a `name`: none, confluent, confluent-protobuf")
	flags.BoolVar(&b.unwrapSNS, "sqs-unwrap-sns", false, "the consumer's SQS source sets UnwrapSNS")
	complete(command, "kafka-framing", framing.choices...)
}

var saslMechanisms = []string{"plain", "scram-sha-256", "scram-sha-512"}

// kafkaSettings returns the addresses of the Kafka brokers and the configuration for them.
func (b *brokers) kafkaSettings() ([]string, *kafka.Config, error) {
	text := cmp.Or(b.kafka, b.p.Getenv(environmentBrokers))
	if text == "" {
		return nil, nil, cli.Usagef("no Kafka brokers: pass --brokers or set %s", environmentBrokers)
	}
	cfg, err := b.kafkaConfig()
	return strings.Split(text, ","), cfg, err
}

// kafkaConfig returns the configuration with its TLS and SASL settings.
func (b *brokers) kafkaConfig() (*kafka.Config, error) {
	cfg := &kafka.Config{ClientID: "ackafter-replay", Logger: b.p.Logger()}
	var err error
	if cfg.TLS, err = b.kafkaTLS(); err != nil || b.sasl == "" {
		return cfg, err
	}
	if !slices.Contains(saslMechanisms, b.sasl) {
		return nil, cli.Usagef("--kafka-sasl %q: must be one of %s", b.sasl, display.QuotedList(saslMechanisms))
	}
	user := b.p.Getenv(environmentKafkaUser)
	password := b.p.Getenv(environmentKafkaPassword)
	if user == "" || password == "" {
		return nil, cli.Usagef("--kafka-sasl needs %s and %s", environmentKafkaUser, environmentKafkaPassword)
	}
	cfg.SASL = &kafka.SASL{Mechanism: strings.ToUpper(b.sasl), Credentials: kafka.StaticCredentials(user, password)}
	return cfg, nil
}

// kafkaTLS returns the TLS configuration, or nil for plain text.
func (b *brokers) kafkaTLS() (*tls.Config, error) {
	if !b.tls && b.ca == "" && b.cert == "" && b.key == "" {
		return nil, nil
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if b.ca != "" {
		pem, err := os.ReadFile(b.ca)
		if err != nil {
			return nil, fmt.Errorf("read --kafka-ca: %w", err)
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, cli.Usagef("--kafka-ca %s: contains no PEM certificate", b.ca)
		}
	}
	if (b.cert == "") != (b.key == "") {
		return nil, cli.Usagef("--kafka-cert and --kafka-key must be used together")
	}
	if b.cert != "" {
		pair, err := tls.LoadX509KeyPair(b.cert, b.key)
		if err != nil {
			return nil, fmt.Errorf("read --kafka-cert and --kafka-key: %w", err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// rabbitURLs returns the RabbitMQ URLs, which contain passwords.
func (b *brokers) rabbitURLs() ([]string, error) {
	text := cmp.Or(b.rabbitmq, b.p.Getenv(environmentRabbitMQ))
	if text == "" {
		return nil, cli.Usagef("no RabbitMQ URL: pass --rabbitmq-url or set %s", environmentRabbitMQ)
	}
	return strings.Split(text, ","), nil
}
