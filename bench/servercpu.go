package bench

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// serverCPU returns the CPU time of all processes of the PostgreSQL server, including those that have
// ended. It returns 0 unless Linux shows them to this process.
func (d *database) serverCPU(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	var backend string
	if err := d.admin.QueryRow(ctx, "select pg_backend_pid()::text").Scan(&backend); err != nil {
		return 0, err
	}
	// The id of a remote backend may belong to any local process.
	if title, _ := os.ReadFile(filepath.Join("/proc", backend, "cmdline")); !strings.Contains(string(title), d.name) {
		return 0, nil
	}
	postmaster, _ := readProcess(backend)
	for {
		_, before := readProcess(postmaster)
		processes, err := os.ReadDir("/proc")
		if err != nil {
			return 0, err
		}
		total := before
		for _, p := range processes {
			if parent, cpu := readProcess(p.Name()); parent == postmaster {
				total += cpu
			}
		}
		if _, after := readProcess(postmaster); after == before { // Otherwise a backend has ended meanwhile.
			return total, nil
		}
	}
}

// readProcess returns the parent of a process, and the CPU time of the process and its ended children.
func readProcess(pid string) (parent string, cpu time.Duration) {
	const parentField, firstTime, times, tick = 1, 11, 4, 10 * time.Millisecond // see proc_pid_stat(5)
	stat, _ := os.ReadFile(filepath.Join("/proc", pid, "stat"))
	text := string(stat)
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	if len(fields) < firstTime+times {
		return "", 0
	}
	for _, field := range fields[firstTime:][:times] {
		ticks, _ := strconv.Atoi(field)
		cpu += time.Duration(ticks) * tick
	}
	return fields[parentField], cpu
}
