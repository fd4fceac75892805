package main

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"time"
)

// gateway simulates a payment gateway that takes no idempotency keys, but finds a charge by its
// reference. It records charges in its own table, which no transaction of the shop touches.
type gateway struct {
	db   *sql.DB
	kill bool
}

// travelTime is how long a request is on its way to the gateway.
const travelTime = 500 * time.Millisecond

var errNoAnswer = errors.New("no answer from the gateway")

// charge charges for every request. It times out while the request is still on its way.
func (g *gateway) charge(ctx context.Context, reference string, request []byte) (receipt string, err error) {
	_, err = g.db.ExecContext(ctx, "insert into charges (reference, request, arrives) values (?, ?, ?)",
		reference, string(request), time.Now().Add(travelTime).UnixMilli())
	if err != nil {
		return "", err
	}
	if g.kill {
		kill()
	}
	return "", errNoAnswer
}

// find looks for a charge. It knows nothing of a request that has not arrived.
func (g *gateway) find(ctx context.Context, reference string) (receipt string, found bool, err error) {
	err = g.db.QueryRowContext(ctx, "select 'R-' || rowid from charges where reference = ? and arrives <= ?",
		reference, time.Now().UnixMilli()).Scan(&receipt)
	if errors.Is(err, sql.ErrNoRows) {
		return "", false, nil
	}
	return receipt, err == nil, err
}

// kill ends this process as kill -9 does.
func kill() {
	if p, err := os.FindProcess(os.Getpid()); err == nil {
		_ = p.Kill()
	}
	select {}
}
