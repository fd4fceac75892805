package kafka_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka/kafkafranz"
)

func TestFranzSCRAMOverTLS(t *testing.T) {
	t.Parallel()
	issuer := httptest.NewTLSServer(nil) // for its loopback certificate
	issuer.Close()
	roots := x509.NewCertPool()
	roots.AddCert(issuer.Certificate())
	c := newFake(t, kfake.SeedTopics(1, "orders"), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-512", "app", "secret"),
		kfake.TLS(&tls.Config{Certificates: issuer.TLS.Certificates, MinVersion: tls.VersionTLS12}))
	trust := kgo.DialTLSConfig(&tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12})
	login := kgo.SASL(scram.Auth{User: "app", Pass: "secret"}.AsSha512Mechanism())
	produce(t, producer(t, c, trust, login), numbered("orders", 0, 1)...)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	_, err := kafkafranz.Open(ctx, c.ListenAddrs(), "billing", []string{"orders"}, nil, kgo.DialTLS(), login)
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); !untrusted || ctx.Err() != nil {
		t.Fatalf("Open = %v, want the certificate's error at once", err)
	}
	s, err := kafkafranz.Open(ctx, c.ListenAddrs(), "billing", []string{"orders"}, nil, trust, login)
	must(t, err)
	defer s.Close(ctx)
	ack(t, receive(t, s, 1)...)
	must(t, s.Close(ctx))
	awaitCommitted(t, c, "orders", 0, 1)
}

// The fake broker answers a wrong password by closing the connection.
func TestFranzOpenNamesDroppedLogin(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	c := newFake(t, kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "app", "secret"))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	login := kgo.SASL(scram.Auth{User: "app", Pass: "wrong"}.AsSha256Mechanism())
	_, err := kafkafranz.Open(ctx, c.ListenAddrs(), "billing", []string{"orders"}, nil, login)
	if err == nil || !strings.Contains(err.Error(), "SASL") {
		t.Errorf("Open = %v, want a hint at SASL", err)
	}
}
