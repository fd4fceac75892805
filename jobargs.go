package ackafter

import (
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/text/exactjson"
)

// This file encodes the arguments of a job, and passes them to its handler.

// TakeBack is inbox.TakeBack for the handler of a job. In a repair from "ackafter repair plan --take-back NAME", takeBack runs
// before handler, with the same arguments and in the same transaction. It may be nil if handler overwrites its earlier
// write. TakeBack returns nil for an invalid name or a nil handler, which makes Run fail.
func TakeBack[Tx, T any](
	name string, takeBack, handler func(ctx context.Context, tx Tx, m *inbox.Message, args T) error,
) func(ctx context.Context, tx Tx, m *inbox.Message, args T) error {
	both := inbox.TakeBack(name, withArgs(takeBack), withArgs(handler))
	if both == nil {
		return nil
	}
	return func(ctx context.Context, tx Tx, m *inbox.Message, _ T) error { return both(ctx, tx, m) }
}

// withArgs decodes a job's arguments for handler. Unlike inbox.JSON, it fails if the stored JSON has a field that T
// lacks. That error is not permanent, because a process with another release of the program may be able to decode the
// arguments.
func withArgs[Tx, T any](handler func(context.Context, Tx, *inbox.Message, T) error) inbox.Handler[Tx] {
	if handler == nil {
		return nil
	}
	return func(ctx context.Context, tx Tx, m *inbox.Message) error {
		args, err := decodeArgs[T](m.Body)
		if err != nil {
			return fmt.Errorf("ackafter: %w", err)
		}
		return handler(ctx, tx, m, args)
	}
}

func decodeArgs[T any](body []byte) (T, error) {
	args, err := exactjson.UnmarshalWhole[T](exactjson.TrimBOM(body)) // Otherwise a renamed field would be empty.
	if err != nil {
		return args, fmt.Errorf("decode the arguments as %T: %s", args, err.Error())
	}
	return args, nil
}

// encodeArgs encodes args as JSON. It fails if decoding that JSON would not give the handler the same arguments.
func encodeArgs[T any](args T) ([]byte, error) {
	body, err := json.Marshal(&args)
	if err != nil {
		return nil, err
	}
	decoded, err := decodeArgs[T](body)
	if err != nil {
		return nil, err
	}
	if lost := exactjson.LostValue(&args, body, &decoded); lost != "" {
		return nil, errors.New("JSON loses " + lost)
	}
	return body, nil
}

// respellZonedTimes encodes args like encodeArgs, but gives each time.Time outside UTC another text with the same instant and
// offset. It reports whether there is such a time.
func respellZonedTimes[T any](args T) (body []byte, isRespelled bool) {
	respell := jsonv2.MarshalToFunc(func(out *jsontext.Encoder, t time.Time) error {
		if t.Location() == time.UTC {
			return errors.ErrUnsupported // This selects the normal encoding.
		}
		isRespelled = true
		return out.WriteToken(jsontext.String(t.Format("2006-01-02T15:04:05.000000000") + "0" + t.Format("Z07:00")))
	})
	body, err := jsonv2.Marshal(&args, json.DefaultOptionsV1(), jsonv2.WithMarshalers(respell))
	return body, isRespelled && err == nil
}
