package integration_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// envReady names the directory in which a child announces that it is ready.
const envReady = "CHILD_READY_DIR"

// announceReady tells the parent that SIGTERM now stops this child cleanly. A
// child calls it after the start-up steps that fail on a cancelled context.
func announceReady() {
	if err := os.WriteFile(readyFile(os.Getenv(envReady), os.Getpid()), nil, 0o600); err != nil {
		panic(err)
	}
}

func readyFile(dir string, pid int) string { return filepath.Join(dir, "ready-"+strconv.Itoa(pid)) }

// process is a program that a test starts, kills and restarts.
type process struct {
	t    *testing.T
	path string
	args []string
	env  []string
	log  string
	// ready reports whether a program that cannot call announceReady has started up.
	ready func(pid int) bool

	current atomic.Pointer[execution]
}

// execution is one start of a process.
type execution struct {
	cmd    *exec.Cmd
	exited chan struct{}
	err    error // of cmd.Wait; set before exited is closed
}

func (p *process) start() {
	p.t.Helper()
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(p.path, p.args...) //nolint:noctx // The test kills it on purpose, with a signal of its choice.
	cmd.Env = append(append(os.Environ(), "PGAPPNAME="+childSessions, envReady+"="+filepath.Dir(p.log)), p.env...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	e := &execution{cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(e.exited)
		e.err = cmd.Wait()
	}()
	p.t.Cleanup(e.kill)
	p.current.Store(e)
}

func (e *execution) kill() {
	_ = e.cmd.Process.Kill() // It may have exited.
	<-e.exited
}

// signal sends a signal without waiting for its effect.
func (p *process) signal(sig syscall.Signal) { _ = p.current.Load().cmd.Process.Signal(sig) }

// end sends a signal and returns how the process ended. It holds SIGTERM back
// until the process is ready: before that, the signal would kill it.
func (p *process) end(sig syscall.Signal) error {
	e := p.current.Swap(nil)
	if e == nil {
		return nil
	}
	timeout := time.AfterFunc(2*time.Minute, e.kill)
	if sig == syscall.SIGTERM {
		p.awaitReady(e)
	}
	_ = e.cmd.Process.Signal(sig)
	<-e.exited
	if !timeout.Stop() {
		return fmt.Errorf("did not start up and end on signal %q within two minutes", sig)
	}
	return e.err
}

// awaitReady returns when the process is ready or has exited.
func (p *process) awaitReady(e *execution) {
	ready := p.ready
	if ready == nil {
		ready = func(pid int) bool {
			_, err := os.Stat(readyFile(filepath.Dir(p.log), pid))
			return err == nil
		}
	}
	for !ready(e.cmd.Process.Pid) {
		select {
		case <-e.exited:
			return
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// state returns how the process ended, or nil while it runs.
func (p *process) state() *os.ProcessState {
	e := p.current.Load()
	select {
	case <-e.exited:
		return e.cmd.ProcessState
	default:
		return nil
	}
}

// wait waits for the process to end by itself, and sends SIGTERM after limit.
func (p *process) wait(limit time.Duration) *os.ProcessState {
	e := p.current.Swap(nil)
	timeout := time.AfterFunc(limit, func() { _ = e.cmd.Process.Signal(syscall.SIGTERM) })
	defer timeout.Stop()
	<-e.exited
	return e.cmd.ProcessState
}

// tail returns the end of the log.
func (p *process) tail() string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(b[max(0, len(b)-4000):])
}

// build returns the program in a folder of the repository. Unlike "go build", "go run" keeps the linked
// program in the build cache. Call it before the scenario starts: a build can outlast leases and deadlines.
func build(t *testing.T, folder string) string {
	t.Helper()
	out := filepath.Join(t.TempDir(), filepath.Base(folder))
	mustRun(t, "go", "-C", filepath.Join("..", folder), "run", "-exec", "cp", ".", out)
	return out
}

// mustRun runs a program that has to succeed, and returns its output.
func mustRun(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}

func TestChildStopsCleanlyRightAfterItsStart(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p := &process{t: t, path: self, log: filepath.Join(t.TempDir(), "child.log"), env: []string{"ACKAFTER_CHILD=idle"}}
	for range 3 {
		p.start()
		if err := p.end(syscall.SIGTERM); err != nil {
			t.Errorf("the child stopped with %v: %s", err, p.tail())
		}
	}
}

func idleChild(ctx context.Context) error { //nolint:unparam // All children have this signature.
	announceReady()
	<-ctx.Done()
	return nil
}
