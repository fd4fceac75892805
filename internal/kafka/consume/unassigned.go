package consume

import "fmt"

// StableGroup is the state of a classic group between rebalances. Only then does DescribeGroups return the assignments.
const StableGroup = "Stable"

// UnassignedError returns the error that Health shows for existing topics which the group's leader has not assigned. A
// leader omits the topics that it may not describe, and tells no member. It returns nil if there are no topics.
func UnassignedError(topics []string) error {
	if len(topics) == 0 {
		return nil
	}
	return fmt.Errorf("no member of the group reads the topics %q, because the group's leader has not assigned them: "+
		"the login of every member needs DESCRIBE on all topics that the group reads", topics)
}
