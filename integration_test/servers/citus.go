package servers

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/postgres"
	"github.com/testcontainers/testcontainers-go/network"

	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

const (
	citusImage       = "citusdata/citus:13.2.0"
	citusCoordinator = "coordinator"
	citusWorkers     = 4
)

// CitusContainers is [Containers] for a Citus cluster alone: a coordinator and four workers.
func CitusContainers() ([]string, error) {
	host, err := daemonHost()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*containerTimeout)
	defer cancel()
	shared, err := network.New(ctx)
	if err != nil {
		return nil, fmt.Errorf("servers: create a network: %w", err)
	}
	runningMu.Lock()
	networks = append(networks, shared)
	runningMu.Unlock()
	url, err := startCitusNode(ctx, shared, host, citusCoordinator)
	if err != nil {
		return nil, err
	}
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return nil, fmt.Errorf("servers: connect to Citus: %w", err)
	}
	defer conn.Close(ctx) //nolint:errcheck // Its statements have committed.
	if _, err := conn.Exec(ctx, "select citus_set_coordinator_host($1, 5432)", citusCoordinator); err != nil {
		return nil, fmt.Errorf("servers: register the coordinator: %w", err)
	}
	for i := range citusWorkers {
		worker := "worker" + strconv.Itoa(i+1)
		if _, err := startCitusNode(ctx, shared, host, worker); err != nil {
			return nil, err
		}
		if _, err := conn.Exec(ctx, "select citus_add_node($1, 5432)", worker); err != nil {
			return nil, fmt.Errorf("servers: add %s: %w", worker, err)
		}
	}
	return []string{pgtest.Citus + "=" + url}, nil
}

// startCitusNode returns the node's URL. The image creates the extension in the database, and the nodes
// connect to each other without a password.
func startCitusNode(ctx context.Context, shared *testcontainers.DockerNetwork, host, name string) (string, error) {
	started, err := postgres.Run(ctx, citusImage, publish(host, "5432/tcp", ""), awaitPostgres(),
		network.WithNetwork([]string{name}, shared),
		testcontainers.WithEnv(map[string]string{"POSTGRES_HOST_AUTH_METHOD": "trust"}),
		testcontainers.WithCmd("postgres",
			"-c", "shared_preload_libraries=citus,pg_stat_statements", "-c", "citus.enable_statistics_collection=off",
			"-c", "wal_level=logical", "-c", "max_connections=400", "-c", "max_prepared_transactions=400",
			"-c", "client_connection_check_interval=1s"))
	if started != nil {
		keep(started)
	}
	if err != nil {
		return "", fmt.Errorf("servers: start %s as %s: %w", citusImage, name, err)
	}
	return started.ConnectionString(ctx, "sslmode=disable")
}
