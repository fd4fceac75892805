package ackafter_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

const readmeProgram = `package user

import (
	"context"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/keyfunc"
	_ "github.com/ackafter/ackafter/rabbitmq"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)
`

const franzProgram = `package user

import (
	"context"

	_ "github.com/ackafter/ackafter/inbox"
	_ "github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/kafka/kafkafranz"
	"github.com/twmb/franz-go/pkg/kgo"
)

func open(ctx context.Context, brokers []string) (*kafkafranz.Source, error) {
	%s
	return source, err
}
`

const (
	goGet       = `(?m)^    go get (.+)$`
	rootVersion = `(?m)^\t` + module + ` (\S+)`
)

// go get records checksums only for the packages that it is given, and the root package imports nothing.
func TestReadmeInstallsAndBuilds(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	packages := findInPage(t, "README.md", goGet)
	if other := findInPage(t, "docs/getting-started.md", goGet); other != packages {
		t.Errorf("Getting started installs %s, and the README %s", other, packages)
	}
	installAndBuild(t, packages, readmeProgram+findInPage(t, "README.md", "(?s)```go\n(.*?)```"), ".")
}

func TestKafkaFranzInstallsAndBuilds(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	const folder = "kafka/kafkafranz"
	if _, err := os.Stat(folder); errors.Is(err, os.ErrNotExist) {
		t.Skip("the published module does not contain " + folder)
	}
	// Its replace directive does not apply to users.
	if version := findInPage(t, folder+"/go.mod", rootVersion); version == "v0.0.0" || strings.HasSuffix(version, "-000000000000") {
		t.Errorf("%s requires the root module at %s, which nobody can download", folder, version)
	}
	program := fmt.Sprintf(franzProgram, findInPage(t, "docs/kafka.md", `(?m)^(.*:= kafkafranz\.Open.*)$`))
	installAndBuild(t, findInPage(t, "docs/kafka.md", goGet), program, ".", folder)
}

// installAndBuild builds a program outside the checkout, after go get of packages. folders are our modules
// that it needs.
func installAndBuild(t *testing.T, packages, program string, folders ...string) {
	t.Helper()
	root, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "user.go"), []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "GOFLAGS=", "GOWORK=off")
	run := func(dir string, args ...string) string {
		command := exec.CommandContext(t.Context(), "go", args...)
		command.Dir = dir
		command.Env = env
		out, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
		}
		return strings.TrimSpace(string(out))
	}
	// The module cache serves as the proxy, so that no published release takes the place of this tree.
	for _, folder := range folders {
		run(folder, "mod", "download")
	}
	env = append(env, "GOSUMDB=off", "GOPROXY=file://"+filepath.ToSlash(run(root, "env", "GOMODCACHE"))+"/cache/download")
	run(dir, "mod", "init", "example.com/user")
	for _, folder := range folders {
		run(dir, "mod", "edit", "-replace", path.Join(module, folder)+"="+filepath.Join(root, folder))
		if folder != "." { // Otherwise the root's latest version would be below the one that this module requires.
			run(dir, "mod", "edit", "-replace", module+"@"+findInPage(t, folder+"/go.mod", rootVersion)+"="+root)
		}
	}
	run(dir, append([]string{"get"}, strings.Fields(packages)...)...)
	run(dir, "build", ".")
}

// findInPage returns the group of the first match of pattern.
func findInPage(t *testing.T, page, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	if match == nil {
		t.Fatalf("nothing in %s matches %s", page, pattern)
	}
	return string(match[1])
}
