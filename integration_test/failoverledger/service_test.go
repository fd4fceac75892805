package failoverledger

import (
	"bytes"
	"cmp"
	"database/sql"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/driver"
)

// service is the processes of one consumer group, and their database.
type service struct {
	setup
	t            *testing.T
	name         string
	db           *sql.DB
	log, reports *os.File
	processes    []*process // oldest first
	running      sync.WaitGroup
}

type process struct {
	cmd    *exec.Cmd
	input  io.Closer
	killed atomic.Bool
}

func newService(t *testing.T, name string, config setup) *service {
	config.Brokers = servers.Kafka(t)
	config.Group = servers.Name(t)
	stem := filepath.Join(cmp.Or(*logFolder, t.TempDir()), strings.ReplaceAll(t.Name(), "/", "-")+"-"+name)
	s := &service{
		setup: config, t: t, name: name, db: must(sql.Open(config.Driver, config.DSN)),
		log: must(os.Create(stem + ".log")), reports: must(os.Create(stem + ".json")),
	}
	t.Cleanup(s.close)
	if err := must(inboxsql.New(s.db)).Migrate(t.Context()); err != nil {
		t.Fatal(err)
	}
	must(s.db.ExecContext(t.Context(), "create table ledger (seq serial primary key, account int not null, number int not null)"))
	return s
}

func (s *service) close() {
	s.running.Wait()
	s.db.Close()
	s.log.Close()
	s.reports.Close()
	if s.t.Failed() {
		log := must(os.ReadFile(s.log.Name()))
		s.t.Logf("the end of the log of %s:\n%s", s.name, log[max(0, len(log)-3000):])
	}
}

// scaleTo starts processes, or tells the oldest ones to stop.
func (s *service) scaleTo(count int) {
	for len(s.processes) < count {
		s.start()
	}
	for len(s.processes) > count {
		s.takeOldest().input.Close()
	}
}

func (s *service) start() {
	cmd := exec.CommandContext(s.t.Context(), must(os.Executable()))
	cmd.Env = append(os.Environ(), envSetup+"="+string(must(json.Marshal(s.setup))))
	cmd.Stdout = s.reports
	cmd.Stderr = s.log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Linux may share the CPU by session.
	p := &process{cmd: cmd, input: must(cmd.StdinPipe())}
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.processes = append(s.processes, p)
	s.running.Go(func() {
		err := cmd.Wait()
		wasKilled := p.killed.Load() || s.t.Context().Err() != nil
		if err != nil && !wasKilled {
			s.t.Errorf("a process of %s has ended: %v", s.name, err)
		}
	})
}

func (s *service) takeOldest() *process {
	oldest := s.processes[0]
	s.processes = s.processes[1:]
	return oldest
}

// kill sends SIGKILL to the oldest process.
func (s *service) kill() {
	p := s.takeOldest()
	p.killed.Store(true)
	if err := p.cmd.Process.Kill(); err != nil {
		s.t.Errorf("kill a process of %s: %v", s.name, err)
	}
}

func (s *service) stop() {
	s.scaleTo(0)
	s.running.Wait()
}

// losses returns the reports that Health has shown in any process, by their ids.
func (s *service) losses() map[string]driver.Loss {
	all := map[string]driver.Loss{}
	for line := range bytes.Lines(must(os.ReadFile(s.reports.Name()))) {
		var loss driver.Loss
		if err := json.Unmarshal(line, &loss); err != nil {
			s.t.Fatal(err)
		}
		all[loss.ID] = loss
	}
	return all
}
