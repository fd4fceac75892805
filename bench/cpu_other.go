//go:build !unix

package main

import "time"

// processCPU returns 0, because the CPU time is not available on this system.
func processCPU() time.Duration { return 0 }
