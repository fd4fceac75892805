package process

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// pidSpace names the running kernel and the namespace in which this process's id counts. A host name would not do,
// because containers can share one. It is empty on other systems than Linux.
var pidSpace = sync.OnceValue(func() string {
	boot, bootErr := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, namespaceErr := os.Readlink("/proc/self/ns/pid")
	if bootErr != nil || namespaceErr != nil {
		return ""
	}
	sum := sha256.Sum256(append(boot, namespace...))
	return fmt.Sprintf("%x:", sum[:8])
})

// ID returns a text by which other processes of this machine can look for this one, or "". It is a stored format.
func ID() string {
	if pidSpace() == "" {
		return ""
	}
	return pidSpace() + strconv.Itoa(os.Getpid())
}

// HasEnded reports whether the process with this ID is known to have ended. It is false for one of another machine or container.
func HasEnded(id string) bool {
	text, isLocal := strings.CutPrefix(id, pidSpace())
	pid, err := strconv.Atoi(text)
	if pidSpace() == "" || !isLocal || err != nil || pid <= 0 {
		return false
	}
	p, err := os.FindProcess(pid)
	if err != nil {
		return false
	}
	defer func() { _ = p.Release() }()
	return errors.Is(p.Signal(syscall.Signal(0)), os.ErrProcessDone)
}
