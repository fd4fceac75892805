// Package checkpoint connects the sources that can be rewound with the consumer that stores their offsets in its
// database. Package internal/failover describes the mechanism.
//
// They meet through the context of Receive, which a source's wrappers pass on.
//
// For example, a source gets a partition whose group has committed 500:
//
//  1. The partition is suspended, with Acked and Stored at 500. The source calls Keeper.Wake.
//  2. The keeper reads Source.Offsets, and finds the checkpoint 420 in the database. So a restore has lost the commits since.
//  3. It calls Suspend(420) and Rewind(420, true), stores the checkpoint, and calls Saved(420).
//  4. The partition delivers from 420. Acked grows with each ack, and Stored follows with each later Saved.
//
// With a checkpoint of 500 or more, nothing is rewound, and Saved(500) ends the suspension.
package checkpoint

import "context"

// None stands for no offset.
const None int64 = -1

// Keeper is the consumer's side. Its methods may be called concurrently.
type Keeper interface {
	// Attach adds a source until the Run ends.
	Attach(Source)
	// Database returns a text that survives a restore and differs between most databases.
	Database() string
	// Wake says that a partition is suspended. It does not block.
	Wake()
	// Flush stores the offsets that have moved. A failure costs only duplicates, so it is not returned.
	Flush(ctx context.Context)
}

// Source is the source's side. Its methods do not block, and may be called concurrently.
//
// While it is attached, each new partition is suspended: it delivers nothing until Partition.Saved.
type Source interface {
	// Offsets returns the current state of the partitions.
	Offsets() []Offset
	// Detach follows the end of the Run.
	Detach()
}

// Offset is the state of a partition at one moment.
type Offset struct {
	Partition

	// Name identifies its checkpoint among those of all groups and clusters.
	Name         string
	Group, Topic string
	ID           int32
	// Source is the broker.Message.Source of its messages.
	Source string

	// Acked is the first offset that is not acked.
	Acked int64
	// Stored is an offset that the checkpoint is known to have reached. It is None if Acked does not continue a
	// checkpoint, for example because an operator has set it.
	Stored    int64
	Suspended bool

	// Start is AtGroupOffset unless the partition has just started, and the group had no offset in it.
	Start Start
	// First is the offset at which the partition has started. Acked may be higher at once, because offsets have gaps.
	First int64

	// Deleted covers the records that the partition has skipped since its last checkpoint, because the broker had deleted them.
	Deleted Range

	// MarkFits is nil unless the partition has just started at a commit whose metadata has the form of a mark. It
	// reports whether a consumer of this database could have made that mark for an offset. A mark has few bits, so true
	// is no proof. If the mark does not fit Acked, Stored is None.
	MarkFits func(offset int64) bool
}

// GroupMember is a Source that can read the commits of its group. Its method may be called concurrently.
type GroupMember interface {
	// OthersCommits asks the broker for the marked commits in the partitions of the group's other members.
	OthersCommits(ctx context.Context) ([]Commit, error)
}

// Commit is the group's offset in a partition that the source does not have.
type Commit struct {
	// Name, Group and Source are as in Offset.
	Name, Group, Source string
	Offset              int64
	// Stored is an offset that the checkpoint had reached at the commit. It is None if the mark is not one of this database.
	Stored int64
}

// Start says how a partition's first offset was chosen.
type Start int

// The starts.
const (
	AtGroupOffset Start = iota
	AtLogStart
	AtLogEnd
)

// Range has the offsets from From to before To. The zero value is empty.
type Range struct{ From, To int64 }

// Partition controls a partition. Its methods do nothing once the partition has restarted for another reason.
type Partition interface {
	// Suspend stops further deliveries, sets Offset.Stored, and clears Offset.Start and Offset.MarkFits.
	Suspend(stored int64)
	// Rewind loses the deliveries in progress, and continues at an offset that is not above Offset.Acked. Unless
	// commitsLost is set, acked records that the broker has deleted since are not reported as a gap.
	Rewind(offset int64, commitsLost bool)
	// Saved sets Offset.Stored, and ends a suspension.
	Saved(offset int64)
}

type keeperKey struct{}

// WithKeeper returns the context for a source's Receive.
func WithKeeper(ctx context.Context, k Keeper) context.Context {
	return context.WithValue(ctx, keeperKey{}, k)
}

// KeeperOf returns the keeper of the caller of Receive, or nil.
func KeeperOf(ctx context.Context) Keeper {
	k, _ := ctx.Value(keeperKey{}).(Keeper)
	return k
}
