package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/broker"
)

// copyTarget is a broker or a file to which "replay run" copies. In a dry run it only checks the messages.
type copyTarget interface {
	// write stores a batch. After an error, unconfirmed is how many of its messages may be stored.
	write(ctx context.Context, ds []*broker.Delivery) (unconfirmed int, err error)
	// notes returns the warnings so far.
	notes() []string
	close(ctx context.Context) error
}

// openTarget checks as much of the input as it can beforehand, and opens the target.
func (r *replayRun) openTarget(ctx context.Context, b *brokers) (copyTarget, error) {
	if err := r.input.check(ctx, nil); err != nil {
		return nil, err
	}
	if r.to.kind == inFile {
		return createFileTarget(r.to.name, r.dryRun)
	}
	target := &brokerTarget{brokers: b, to: r.to, dryRun: r.dryRun}
	if r.to.kind != onKafka {
		return target, r.WithTimeout(ctx, target.open)
	}
	target.placement = &placement{topic: r.to.name, partitioner: r.partitioner}
	if err := r.WithTimeout(ctx, target.open); err != nil {
		return nil, err
	}
	if err := r.checkPlacement(ctx, b, target.placement); err != nil {
		return nil, errors.Join(err, r.Close(ctx, target.close))
	}
	return target, nil
}

// checkPlacement refuses messages that have no partition in the target, and warns early if keys will move.
func (r *replayRun) checkPlacement(ctx context.Context, b *brokers, p *placement) error {
	if err := r.WithTimeout(ctx, func(ctx context.Context) error { return p.inspect(ctx, b) }); err != nil {
		return err
	}
	if p.partitioner == keepPartition {
		return errors.Join(p.checkParts(r.input.parts), r.input.check(ctx, p.check))
	}
	if !r.dryRun {
		for _, warning := range p.notes() {
			_, _ = fmt.Fprintln(r.Stderr, warning)
		}
	}
	return nil
}
