//go:build !unix

package bench

import "time"

// processCPU returns 0, because the CPU time is not available on this system.
func processCPU() time.Duration { return 0 }
