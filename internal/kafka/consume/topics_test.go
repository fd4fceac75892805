package consume

import "testing"

func TestTopicIDs(t *testing.T) {
	t.Parallel()
	ids := NewTopicIDs()
	if ids.See("orders", [16]byte{}) || ids.Note("orders") != "" {
		t.Error("no id is an id")
	}
	if ids.See("orders", [16]byte{1}) {
		t.Error("the first id is a re-creation")
	}
	first := ids.Note("orders")
	if got := ids.Owner("orders", first); got != Ours {
		t.Errorf("own note: %v", got)
	}
	for _, note := range []string{"", "somebody's", "topic-id=xx", "topic-id=00"} {
		if got := ids.Owner("orders", note); got != Unknown {
			t.Errorf("note %q: %v", note, got)
		}
	}
	if got := ids.Owner("refunds", first); got != Unknown {
		t.Errorf("topic without an id: %v", got)
	}
	if !ids.See("orders", [16]byte{2}) {
		t.Error("another id is no re-creation")
	}
	if ids.See("orders", [16]byte{1}) || ids.See("orders", [16]byte{2}) {
		t.Error("a broker that lags behind makes a re-creation")
	}
	if got := ids.Owner("orders", first); got != Theirs {
		t.Errorf("note of the topic that is gone: %v", got)
	}
}
