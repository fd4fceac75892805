package replay

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
)

// keyFinder finds the messages of listed keys: at their stored positions, or else by deriving keys. It finds one message
// for each key.
type keyFinder struct {
	model  *consumerModel
	keys   []*listedKey
	byName map[keyName]*listedKey
	// byPlace has several keys for a position if a topic was created again.
	byPlace map[place][]*listedKey
	// underivable says why keys cannot be derived, or is nil.
	underivable error
	// onlyPlaces: the source is read at the stored positions.
	onlyPlaces bool
	missing    int
}

type place struct {
	source string
	offset int64
}

func newKeyFinder(model *consumerModel, keys []*listedKey) *keyFinder {
	f := &keyFinder{model: model, keys: keys, byName: map[keyName]*listedKey{}, byPlace: map[place][]*listedKey{}, missing: len(keys)}
	f.underivable = model.underivable
	for _, k := range keys {
		f.byName[k.name()] = k
		if k.Position != nil {
			at := place{k.Source, *k.Position}
			f.byPlace[at] = append(f.byPlace[at], k)
		}
		if lacksTenant := k.Tenant != "" && model.settings.cfg.Tenant == nil; lacksTenant && f.underivable == nil {
			f.underivable = cli.Usagef("the keys have tenants: pass the consumer's definition with --tenant")
		}
	}
	return f
}

// offsetsIn returns the keys' stored offsets in a topic or a stream, by partition and in order, and their number.
func (f *keyFinder) offsetsIn(source Endpoint) (offsets map[int32][]int64, n int) {
	offsets = map[int32][]int64{}
	for at, keys := range f.byPlace {
		stored, err := ParseEndpoint("source", at.source, source.Kind)
		if err == nil && stored.Name == source.Name && source.Kind != InFile {
			offsets[stored.Partition] = append(offsets[stored.Partition], at.offset)
			n += len(keys)
		}
	}
	for _, ofPartition := range offsets {
		slices.Sort(ofPartition)
	}
	return offsets, n
}

// find returns the key whose message m is, unless that has been found already.
func (f *keyFinder) find(m *broker.Message) (found *listedKey) {
	var candidates []*listedKey
	if m.Position.Known {
		candidates = f.byPlace[place{m.Source, m.Position.Offset}]
	}
	if f.underivable == nil && !f.onlyPlaces {
		for _, name := range f.model.derive(m) {
			candidates = append(slices.Clip(candidates), f.byName[name])
		}
	}
	for _, k := range candidates {
		switch {
		case k == nil, k.isFound, k == found:
		case found == nil && f.isMessageOf(k, m):
			found = k
		default:
			k.hasOtherBody = true
		}
	}
	return found
}

// take is find, and marks the key as found.
func (f *keyFinder) take(m *broker.Message) *listedKey {
	k := f.find(m)
	if k != nil {
		k.isFound = true
		k.BodySum = bodySum(m)
		f.missing--
	}
	return k
}

// isMessageOf tells a key's message from a conflict, and from a record of another log that has the same name.
func (f *keyFinder) isMessageOf(k *listedKey, m *broker.Message) bool {
	if k.row == nil {
		return k.BodySum == "" || k.BodySum == bodySum(m)
	}
	if isEqual, isKnown := f.model.hasFingerprint(m, k.row.Fingerprint); isKnown {
		return isEqual
	}
	hasOtherKey := f.underivable == nil && !slices.Contains(f.model.derive(m), k.name())
	hasOtherTime := k.isAt(m) && !k.MessageTime.IsZero() && k.MessageTime.UnixMilli() != m.Time.UnixMilli()
	return !hasOtherKey && !hasOtherTime
}

func (k *listedKey) isAt(m *broker.Message) bool {
	return k.Position != nil && m.Position == broker.At(*k.Position) && m.Source == k.Source
}

// asHandled returns m with the source, position, id and time that the consumer saw. Outbox ids derive from those, so the
// message of an archive or a duplicate would send other ones.
func (k *listedKey) asHandled(m *broker.Message) *broker.Message {
	if k.Source == "" || k.isAt(m) {
		return m
	}
	original := *m
	original.Source = k.Source
	original.ID = k.MessageID
	original.Position = broker.Position{}
	if k.Position != nil {
		original.Position = broker.At(*k.Position)
	}
	if !k.MessageTime.IsZero() {
		original.Time = k.MessageTime
	}
	return &original
}

func bodySum(m *broker.Message) string {
	sum := sha256.Sum256(m.Body)
	return hex.EncodeToString(sum[:])
}

// notes says why keys may be missing. A nil keyFinder has none.
func (f *keyFinder) notes() []string {
	if f == nil || f.missing == 0 || f.onlyPlaces || f.underivable == nil {
		return nil
	}
	return []string{"Messages were found only by their positions: " + f.underivable.Error()}
}
