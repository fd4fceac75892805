package servers

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/testcontainers/testcontainers-go"

	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
)

// Tests get databases on these servers from package mysqltest.
var (
	mariaDB = newServer("mariadb", mysqltest.MariaDB, startMySQL("mariadb:10.11"))
	mySQL80 = newServer("mysql80", mysqltest.MySQL80, startMySQL("mysql:8.0"))
	mySQL84 = newServer("mysql84", mysqltest.MySQL84, startMySQL("mysql:8.4"))
	mySQL96 = newServer("mysql96", mysqltest.MySQL96, startMySQL("mysql:9.6"))
)

// startMySQL starts MySQL or MariaDB, with its data in memory.
func startMySQL(image string) starter {
	return func() (string, error) {
		host, err := daemonHost()
		if err != nil {
			return "", err
		}
		ctx, cancel := context.WithTimeout(context.Background(), containerTimeout)
		defer cancel()
		password := rand.Text()
		started, err := testcontainers.Run(ctx, image,
			testcontainers.WithExposedPorts("3306/tcp"),
			publish(host, "3306/tcp", ""),
			testcontainers.WithEnv(map[string]string{"MYSQL_ROOT_PASSWORD": password}),
			testcontainers.WithTmpfs(map[string]string{"/var/lib/mysql": "rw"}),
			testcontainers.WithCmd("--max-connections=500", "--character-set-server=utf8mb4", "--innodb-buffer-pool-size=512M"),
			// The temporary server of the first start logs port 0.
			awaitReady("port: 3306 ", 1, "3306/tcp"))
		if started != nil {
			keep(started)
		}
		if err != nil {
			return "", fmt.Errorf("start %s: %w", image, err)
		}
		address, err := started.PortEndpoint(ctx, "3306/tcp", "")
		return "root:" + password + "@tcp(" + address + ")/", err
	}
}
