// Package lanehold keeps a row that joins a lane from running beside the lane's running handler.
//
// A retry or a replay adds a pending row to a lane. The row stops each later claim of that lane, but a handler that has passed its
// claim may still run, in any process. A lock on the lane would prevent the overlap, but every message would pay for it. So the
// row is stored with a hold, which lasts until all those handlers must have timed out, and is released as soon as they have ended:
//
//  1. The operator's transaction stores the row with a hold; see [PlanRetry].
//  2. Each Run finds the row within a second; see [Watcher]. It reads the database's clock, and then reports in its heartbeat since
//     when each of its lanes has been running.
//  3. Whoever sees that no instance runs the row's lane since before the row was visible releases it; see [Releaser]. That is any
//     Run, or the operator's process while it still waits.
//
// For example, a row of lane A is first seen at 10.2 s. One instance reports at 10.5 s that it runs B since 3 s, and another at
// 10.9 s that it runs A since 10.4 s. The row is free: the claim of 10.4 s came after it, and so stops.
//
// An instance that has crashed or is frozen does not report. For it, the end of the transactions that
// the server lists counts instead.
package lanehold
