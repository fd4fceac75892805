// Package process names this process in stored rows.
package process

import (
	"fmt"
	"os"
)

// Name returns "host:pid".
func Name() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	return fmt.Sprintf("%s:%d", host, os.Getpid())
}
