package ackafter_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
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

// go get records checksums only for the packages that it is given, and the root package imports nothing.
func TestReadmeInstallsAndBuilds(t *testing.T) {
	t.Parallel()
	const goGet = `(?m)^    go get (.+)$`
	packages := findInPage(t, "README.md", goGet)
	if other := findInPage(t, "docs/getting-started.md", goGet); other != packages {
		t.Errorf("Getting started installs %s, and the README %s", other, packages)
	}
	root, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	program := readmeProgram + findInPage(t, "README.md", "(?s)```go\n(.*?)```")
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
	run(root, "mod", "download")
	env = append(env, "GOSUMDB=off", "GOPROXY=file://"+filepath.ToSlash(run(root, "env", "GOMODCACHE"))+"/cache/download")
	run(dir, "mod", "init", "example.com/user")
	run(dir, "mod", "edit", "-replace", "github.com/ackafter/ackafter="+root)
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
