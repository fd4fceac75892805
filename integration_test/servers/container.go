package servers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/postgres"
	"github.com/testcontainers/testcontainers-go/wait"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// containerTimeout bounds the start of a container, the pull of its image
// included.
const containerTimeout = 5 * time.Minute

// kafkaImage has the same Kafka version as the script in integration_test/services.
const kafkaImage = "apache/kafka:4.4.0"

var (
	runningMu sync.Mutex
	// running are the containers that this process started.
	running []testcontainers.Container
	// networks are the Docker networks that this process created for its containers.
	networks []*testcontainers.DockerNetwork
)

// daemonHost asks once whether a Docker daemon answers, and returns the host
// that its published ports are on.
var daemonHost = sync.OnceValues(func() (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	provider, err := testcontainers.NewDockerProvider()
	if err != nil {
		return "", fmt.Errorf("%w: no Docker daemon answers: %w", ErrUnavailable, err)
	}
	host, err := provider.DaemonHost(ctx)
	if err == nil {
		err = provider.Health(ctx) // closes the provider
	}
	if err != nil {
		return "", fmt.Errorf("%w: no Docker daemon answers: %w", ErrUnavailable, err)
	}
	if host == "localhost" {
		return "127.0.0.1", nil
	}
	return host, nil
})

// publish makes a container's port reachable at hostPort, or at a free port if that is empty. The servers
// have weak logins or none, so a daemon on this machine binds only loopback. A daemon on another host has
// to bind all its addresses, or the tests could not connect.
func publish(host, port, hostPort string) testcontainers.CustomizeRequestOption {
	binding := network.PortBinding{HostPort: hostPort}
	if isLoopback(host) {
		binding.HostIP = netip.MustParseAddr(host)
	}
	return testcontainers.WithHostConfigModifier(func(config *container.HostConfig) {
		config.PortBindings = network.PortMap{network.MustParsePort(port): {binding}}
	})
}

func isLoopback(host string) bool {
	address, err := netip.ParseAddr(host)
	return err == nil && address.IsLoopback()
}

// awaitReady waits until text has appeared in the container's log the given number of times, and the port is open. It
// sets containerTimeout on the whole wait and on each step, because testcontainers limits both to 60 seconds by
// default.
func awaitReady(text string, times int, port string) testcontainers.CustomizeRequestOption {
	return testcontainers.WithWaitStrategyAndDeadline(containerTimeout,
		wait.ForLog(text).WithOccurrence(times).WithStartupTimeout(containerTimeout),
		wait.ForListeningPort(port).SkipInternalCheck().WithStartupTimeout(containerTimeout))
}

// awaitPostgres waits until PostgreSQL has reported twice that it is ready, because the image first runs a temporary
// server.
func awaitPostgres() testcontainers.CustomizeRequestOption {
	return awaitReady("database system is ready to accept connections", 2, "5432/tcp")
}

// startPostgres returns a starter for a PostgreSQL container, with the same settings as the script in
// integration_test/services. durable turns fsync, synchronous_commit and full_page_writes on.
func startPostgres(image string, durable bool) starter {
	return func() (string, error) {
		host, err := daemonHost()
		if err != nil {
			return "", err
		}
		safety := "off"
		if durable {
			safety = "on"
		}
		ctx, cancel := context.WithTimeout(context.Background(), containerTimeout)
		defer cancel()
		started, err := postgres.Run(ctx, image, publish(host, "5432/tcp", ""), awaitPostgres(),
			testcontainers.WithCmd("postgres",
				"-c", "fsync="+safety, "-c", "synchronous_commit="+safety, "-c", "full_page_writes="+safety,
				"-c", "wal_level=logical", "-c", "max_connections=300", "-c", "max_prepared_transactions=50",
				"-c", "max_wal_size=2GB", "-c", "checkpoint_timeout=15min"))
		if started != nil {
			keep(started)
		}
		if err != nil {
			return "", fmt.Errorf("start %s: %w", image, err)
		}
		return started.ConnectionString(ctx, "sslmode=disable")
	}
}

// startKafka starts one broker. A broker tells its clients the address to use,
// so the published port must be known before the start: a free one is chosen
// here.
func startKafka() (string, error) {
	host, err := daemonHost()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), containerTimeout)
	defer cancel()
	port, err := freePort(ctx)
	if err != nil {
		return "", err
	}
	address := net.JoinHostPort(host, port)
	started, err := testcontainers.Run(ctx, kafkaImage,
		testcontainers.WithExposedPorts("9092/tcp"),
		publish(host, "9092/tcp", port),
		testcontainers.WithEnv(kafkaSettings(address)),
		awaitReady("Kafka Server started", 1, "9092/tcp"))
	if started != nil {
		keep(started)
	}
	if err != nil {
		return "", fmt.Errorf("start %s: %w", kafkaImage, err)
	}
	return address, nil
}

// kafkaSettings returns the same settings as the script in integration_test/services uses. The list is complete,
// because the image drops all its defaults as soon as one setting is given.
//
// The broker is also its own client: it sends itself the markers that end a transaction. The published address is not
// reachable from inside the container, so the broker uses the listener INTERNAL for that.
func kafkaSettings(address string) map[string]string {
	return map[string]string{
		"KAFKA_NODE_ID":                                          "1",
		"KAFKA_PROCESS_ROLES":                                    "broker,controller",
		"KAFKA_CONTROLLER_QUORUM_VOTERS":                         "1@localhost:9093",
		"KAFKA_LISTENERS":                                        "PLAINTEXT://:9092,CONTROLLER://:9093,INTERNAL://:9094",
		"KAFKA_ADVERTISED_LISTENERS":                             "PLAINTEXT://" + address + ",INTERNAL://localhost:9094",
		"KAFKA_CONTROLLER_LISTENER_NAMES":                        "CONTROLLER",
		"KAFKA_INTER_BROKER_LISTENER_NAME":                       "INTERNAL",
		"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP":                   "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT",
		"KAFKA_NUM_PARTITIONS":                                   "3",
		"KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR":                 "1",
		"KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS":                     "1",
		"KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR":         "1",
		"KAFKA_TRANSACTION_STATE_LOG_MIN_ISR":                    "1",
		"KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS":             "1",
		"KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR": "1",
		"KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR":            "1",
		"KAFKA_SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS":     "1",
		"KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS":                 "0",
		"KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS":                     "500",
		"KAFKA_GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS":            "6000",
		"KAFKA_GROUP_CONSUMER_SESSION_TIMEOUT_MS":                "6000",
		"KAFKA_GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS":         "500",
		"KAFKA_GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS":             "500",
		"KAFKA_BROKER_SESSION_TIMEOUT_MS":                        "3000",
		"KAFKA_BROKER_HEARTBEAT_INTERVAL_MS":                     "500",
		"KAFKA_LOG_CLEANER_DEDUPE_BUFFER_SIZE":                   "2097152",
		"KAFKA_LOG_INITIAL_TASK_DELAY_MS":                        "1000",
		"KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS":                  "1000",
		"KAFKA_LOG_CLEANER_BACKOFF_MS":                           "500",
	}
}

// freePort returns a port that was free a moment ago.
func freePort(ctx context.Context) (string, error) {
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", fmt.Errorf("find a free port: %w", err)
	}
	_, port, err := net.SplitHostPort(listener.Addr().String())
	if err := errors.Join(err, listener.Close()); err != nil {
		return "", fmt.Errorf("find a free port: %w", err)
	}
	return port, nil
}

// keep registers a container, so that Stop ends it.
func keep(started testcontainers.Container) {
	runningMu.Lock()
	defer runningMu.Unlock()
	running = append(running, started)
}

// Containers starts every server that has a container and whose environment variable is not set, and returns the
// variables as "NAME=address". It is for a program that runs tests which read the variables themselves. Call [Stop]
// afterwards to end the containers, even after an error.
func Containers() ([]string, error) {
	var environment []string
	for _, s := range all {
		if s.container == nil || os.Getenv(s.variable) != "" || slices.Contains([]*server{postgres19, mySQL80, mySQL84, mySQL96}, s) && !testenv.Full() {
			continue
		}
		address, err := s.container()
		if err != nil {
			return nil, fmt.Errorf("servers: %s: %w", s.name, err)
		}
		environment = append(environment, s.variable+"="+address)
	}
	return environment, nil
}

// Stop ends the containers that this process started. TestMain calls it after the tests. Without that call, the reaper
// of testcontainers (if enabled) ends them some seconds after the process has exited. Servers from the scripts of
// integration_test/services keep running.
func Stop() error {
	runningMu.Lock()
	defer runningMu.Unlock()
	var problems []error
	for _, started := range running {
		if err := testcontainers.TerminateContainer(started); err != nil {
			problems = append(problems, fmt.Errorf("servers: stop a container: %w", err))
		}
	}
	for _, created := range networks {
		if err := created.Remove(context.Background()); err != nil {
			problems = append(problems, fmt.Errorf("servers: remove a network: %w", err))
		}
	}
	running, networks = nil, nil
	return errors.Join(problems...)
}
