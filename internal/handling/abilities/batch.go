package abilities

import (
	"reflect"

	"github.com/ackafter/ackafter/internal/driver"
)

// Sealed reports whether no further handler may run in batch; used says whether one has run. If a wrapper
// hides its batch, every handler seals it, because the next could inherit its tenant or search path.
func Sealed(batch any, used bool) bool {
	innermost := batch
	sealer, found := search[driver.Sealer](batch, func(layer any) any {
		innermost = layer
		return unwrapBatch(layer)
	})
	if found {
		return sealer.Sealed()
	}
	return used && len(innerBatches(innermost)) > 0
}

// Skipped records why message i of batch was skipped, if the batch can.
func Skipped(batch any, i int, reason string) {
	if recorder, found := search[driver.SkipRecorder](batch, unwrapBatch); found {
		recorder.Skipped(i, reason)
	}
}

// TxUnused reports whether batch knows that none of its finished handlers has sent a statement.
func TxUnused(batch any) bool {
	reporter, found := search[interface{ TxUnused() bool }](batch, unwrapBatch)
	return found && reporter.TxUnused()
}

// NewFindings returns what the store of batch has found while it ran and has not yet returned, for the caller to log. It is
// called for each transaction. Only a store with ConfigFindings has any, so the others do not pay for a search that fails.
func (s *Set) NewFindings(batch any) []driver.Finding {
	if s.config == nil {
		return nil
	}
	if reporter, found := search[interface{ NewFindings() []driver.Finding }](batch, unwrapBatch); found {
		return reporter.NewFindings()
	}
	return nil
}

// unwrapBatch also follows an embedded batch, because no check at the start could warn of a batch's wrapper.
// It must not be used for driver.Chainer, which would bypass the wrapper's Commit.
func unwrapBatch(wrapper any) any {
	if inner := unwrap(wrapper); inner != nil {
		return inner
	}
	if inner := innerBatches(wrapper); len(inner) == 1 && inner[0].CanInterface() {
		return inner[0].Interface()
	}
	return nil
}

func innerBatches(wrapper any) []reflect.Value {
	return fields(reflect.ValueOf(wrapper), implements[interface{ Entries() []driver.Entry }])
}
