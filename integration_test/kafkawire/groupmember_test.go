package wire_test

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/ackafter/ackafter/internal/kafka/wire"
)

func TestUnassignedTopics(t *testing.T) {
	t.Parallel()
	mine := kmsg.ConsumerMemberMetadata{Topics: []string{"assigned", "moving", "omitted", "empty"}, UserData: []byte{1, 2}}
	theirs := kmsg.ConsumerMemberMetadata{
		Version: 3, Topics: []string{"assigned", "moving", "omitted", "theirs"},
		OwnedPartitions: []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: "moving", Partitions: []int32{0}}},
	}
	assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "empty"}, {Topic: "assigned", Partitions: []int32{0, 1}}}}
	members := []wire.GroupMember{
		{ID: "me", Subscription: mine.AppendTo(nil)},
		{ID: "other", Subscription: theirs.AppendTo(nil), Assignment: assignment.AppendTo(nil)},
	}
	own, others := wire.UnassignedTopics(members, "me")
	if !slices.Equal(own, []string{"empty", "omitted"}) || !slices.Equal(others, []string{"theirs"}) {
		t.Errorf("own %q, others %q", own, others)
	}
	members[1].Assignment = members[1].Assignment[:9]
	if own, others := wire.UnassignedTopics(members, "me"); len(own)+len(others) > 0 {
		t.Errorf("with an unreadable assignment: own %q, others %q", own, others)
	}
}
