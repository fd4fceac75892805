package pipeline

import (
	"context"
	"encoding"
	"encoding/json"
	"log/slog"
	"reflect"
	"sync"
)

// A step returns its function's result in the first attempt, and what JSON has kept of it in later ones. This file
// warns where the two differ.

// lossyResult identifies a warning. It has a type instead of a step's name, since a handler may generate those.
type lossyResult struct {
	consumer string
	result   reflect.Type
}

// warnedResults has a key for each warning. It is global because Do keeps nothing between requests.
var warnedResults sync.Map

// warnIfLossy logs once if later attempts get less than result, which must be encodable.
func (r *Run[Tx]) warnIfLossy(ctx context.Context, step string, result any) {
	lost := lostInJSON(reflect.ValueOf(result))
	if lost == "" {
		return
	}
	if _, warned := warnedResults.LoadOrStore(lossyResult{r.lease.Consumer, reflect.TypeOf(result).Elem()}, nil); !warned {
		r.store.logger.LogAttrs(ctx, slog.LevelWarn, "pipeline: a step's result is stored as JSON, so a later attempt gets less of it than this one",
			slog.String("consumer", r.lease.Consumer), slog.String("step", step), slog.String("lost", lost))
	}
}

// lostInJSON describes a part of v that does not survive encoding and decoding, or returns "". It names no value.
func lostInJSON(v reflect.Value) string {
	if !v.IsValid() || v.IsZero() || encodesItself(v.Type()) {
		return ""
	}
	switch v.Kind() {
	case reflect.Interface:
		if isInexactAsFloat(v.Elem()) {
			return "the digits of a large number in an interface value"
		}
		return lostInJSON(v.Elem())
	case reflect.Pointer:
		return lostInJSON(v.Elem())
	case reflect.Struct:
		return lostField(v)
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return ""
		}
		for _, element := range v.Seq2() {
			if lost := lostInJSON(element); lost != "" {
				return lost
			}
		}
	}
	return ""
}

func lostField(v reflect.Value) string {
	for field, value := range v.Fields() {
		isLeftOutOnPurpose := field.Tag.Get("json") == "-"
		if isLeftOutOnPurpose || value.IsZero() {
			continue
		}
		if !field.IsExported() && !field.Anonymous {
			return "the unexported field " + field.Name + " of " + v.Type().String()
		}
		if lost := lostInJSON(value); lost != "" {
			return lost
		}
	}
	return ""
}

func encodesItself(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return pointer.Implements(reflect.TypeFor[json.Marshaler]()) || pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// isInexactAsFloat reports whether v is an integer that a float64 may not hold.
func isInexactAsFloat(v reflect.Value) bool {
	const exact = 1 << 53
	switch {
	case v.CanInt():
		return v.Int() > exact || v.Int() < -exact
	case v.CanUint():
		return v.Uint() > exact
	case v.Type() == reflect.TypeFor[json.Number]():
		n, err := json.Number(v.String()).Int64()
		return err == nil && isInexactAsFloat(reflect.ValueOf(n))
	}
	return false
}
