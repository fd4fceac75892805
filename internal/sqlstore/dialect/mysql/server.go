package mysql

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// server holds variables by name, as a connection of the pool has them. It lacks those that the product lacks.
type server map[string]string

const showVariables = `show session variables where variable_name in ('version', 'version_comment', 'autocommit', 'completion_type',
  'transaction_isolation', 'tx_isolation', 'innodb_flush_log_at_trx_commit', 'innodb_deadlock_detect', 'log_bin', 'sync_binlog',
  'binlog_format', 'read_only', 'wsrep_on', 'unique_checks', 'max_allowed_packet', 'max_connections',
  'group_replication_single_primary_mode', 'innodb_read_only', 'rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_enabled',
  'rpl_semi_sync_master_timeout', 'rpl_semi_sync_source_timeout',
  'replica_parallel_workers', 'replica_preserve_commit_order', 'slave_parallel_workers', 'slave_preserve_commit_order')`

// knownServer is the last result of readServer.
type knownServer struct {
	server
	readAt time.Time
}

// rereadAfter is how long the store relies on the variables. An administrator or a failover can change them.
const rereadAfter = 5 * time.Second

// readServer reads the variables, and keeps them for server.
func (d *mysql) readServer(ctx context.Context, q dialect.Querier) (server, error) {
	s := server{}
	err := dialect.ScanAll(ctx, q, showVariables, func(rows sqlstore.Rows) error {
		var name, value string
		err := rows.Scan(&name, &value)
		s[name] = value
		return err
	})
	if err == nil {
		d.known.Store(&knownServer{server: s, readAt: time.Now()})
	}
	return s, err
}

// server is readServer, unless that has been called recently.
func (d *mysql) server(ctx context.Context, q dialect.Querier) (server, error) {
	if s := d.known.Load(); s != nil && time.Since(s.readAt) < rereadAfter {
		return s.server, nil
	}
	return d.readServer(ctx, q)
}

// showsCommitsEarly reports whether others may see a commit that a crash or a failover can still undo. Without a
// binary log, InnoDB shows it before it is on disk. A semisynchronous primary may show it before a replica has it.
func (s server) showsCommitsEarly() bool {
	return s["log_bin"] != "ON" || s.semisyncTimeout() != ""
}

// semisyncTimeout names the variable that limits a COMMIT's wait for a replica, in milliseconds. It returns "" unless the
// server is a semisynchronous primary. MySQL has the names with "source" since 8.0.26.
func (s server) semisyncTimeout() string {
	for _, prefix := range []string{"rpl_semi_sync_source_", "rpl_semi_sync_master_"} {
		if s[prefix+"enabled"] == "ON" {
			return prefix + "timeout"
		}
	}
	return ""
}

// reordersCommits reports whether this server, as a replica, may commit a transaction before an earlier one. MySQL has
// the names with "replica" since 8.0.26. MariaDB has no such setting, and keeps the order within a replication domain.
func (s server) reordersCommits() bool {
	workers, _ := strconv.Atoi(cmp.Or(s["replica_parallel_workers"], s["slave_parallel_workers"]))
	return workers > 1 && cmp.Or(s["replica_preserve_commit_order"], s["slave_preserve_commit_order"]) == "OFF"
}

// leavesTransactionsOpen reports whether an idle connection of the pool may be in a transaction.
func (s server) leavesTransactionsOpen() bool {
	return s["autocommit"] == "OFF" || s["completion_type"] == "CHAIN"
}

// unsupportedProduct names a product that speaks MySQL's protocol, but does not lock a key as one InnoDB does.
func (s server) unsupportedProduct() string {
	switch version := strings.ToLower(s["version"] + s["version_comment"]); {
	case s["wsrep_on"] == "ON":
		return "Galera"
	case strings.Contains(version, "tidb"):
		return "TiDB"
	case strings.Contains(version, "vitess"), strings.Contains(version, "planetscale"):
		return "Vitess"
	case s["group_replication_single_primary_mode"] == "OFF":
		return "Group Replication with several primaries"
	}
	return ""
}

func (s server) isTooOld() bool {
	var major, minor int
	_, _ = fmt.Sscanf(s["version"], "%d.%d", &major, &minor) // Without a number it is too old.
	isOldMariaDB := major == 10 && minor < 11 && strings.Contains(s["version"], "MariaDB")
	return major < 8 || isOldMariaDB
}
