package operations_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

func TestErrorAfterATypoInTheKeyGivesTheWayOut(t *testing.T) {
	t.Parallel()
	store, _ := openSQLite(t)
	noError(t, store.Migrate(t.Context()))
	process := func(field, replaces string) error {
		c, err := inbox.New(store, "billing", keyfunc.JSON(field), func(context.Context, *sql.Tx, *inbox.Message) error { return nil },
			&inbox.Config{Logger: slog.New(slog.DiscardHandler), ReplacesKey: replaces})
		noError(t, err)
		_, err = c.Process(t.Context(), &broker.Message{Body: []byte(`{"orderId":"1"}`)})
		return err
	}
	if err := process("ordrId", ""); !errors.Is(err, keyfunc.ErrInvalid) {
		t.Fatalf("with the typo: %v", err)
	}
	const advice = `stop every process that still has it, set Config.ReplacesKey to "json:ordrId;v1"`
	if err := process("orderId", ""); err == nil || !strings.Contains(err.Error(), advice) {
		t.Fatalf("after the correction: %v", err)
	}
	noError(t, process("orderId", "json:ordrId;v1"))
}
