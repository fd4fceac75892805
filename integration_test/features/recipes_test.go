package features_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// The recipes of docs/producers.md.

func protobufFingerprint(of proto.Message) fingerprint.Func {
	return func(m *broker.Message) ([]byte, error) {
		event := of.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(m.Body, event); err != nil {
			return nil, err
		}
		text, err := protojson.MarshalOptions{UseEnumNumbers: true}.Marshal(event)
		if err != nil {
			return nil, err
		}
		return fingerprint.JSON()(&broker.Message{Body: text})
	}
}

func TestRecipesAreThoseOfTheDocs(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../../docs/producers.md", "recipes_test.go", "debezium_test.go")
}

func TestProtobufWithAMap(t *testing.T) {
	t.Parallel()
	store, err := inboxpgx.New(kit.OpenPool(t, servers.Postgres(t)))
	if err != nil {
		t.Fatal(err)
	}
	event := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for i := range 20 {
		event.Fields[fmt.Sprint("field", i)] = structpb.NewNumberValue(float64(i))
	}
	conflicts := func(name string, sum fingerprint.Func) (n int) {
		consumer, err := inbox.New(store, name, keyfunc.BrokerKey(), func(context.Context, pgx.Tx, *inbox.Message) error { return nil },
			&inbox.Config{Fingerprint: sum, Logger: testenv.Logger(t)})
		if err != nil {
			t.Fatal(err)
		}
		for range 50 {
			body, err := proto.Marshal(event)
			if err == nil {
				_, err = consumer.Process(t.Context(), &broker.Message{Key: []byte("event-1"), Body: body})
			}
			if errors.Is(err, inbox.ErrConflict) && strings.Contains(err.Error(), "Config.Fingerprint") {
				n++
			} else if err != nil {
				t.Fatal(err)
			}
		}
		return n
	}
	if conflicts("bytes", nil) == 0 {
		t.Error("the default fingerprint saw no conflict")
	}
	if n := conflicts("values", protobufFingerprint(&structpb.Struct{})); n != 0 {
		t.Errorf("%d conflicts for one event", n)
	}
	event.Fields["field0"] = structpb.NewNumberValue(1)
	if n := conflicts("values", protobufFingerprint(&structpb.Struct{})); n != 50 {
		t.Errorf("%d conflicts for a changed event, want 50", n)
	}
}
