package migrations_test

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/migrations"
)

// Tools such as Atlas store the checksum of each applied file. The exported form includes generated guards, so it can
// change although no source file does.
func TestExportedFilesNeverChange(t *testing.T) {
	t.Parallel()
	var got []string
	for dialect, files := range map[string]fs.FS{"mysql": migrations.MySQL(), "postgres": migrations.Postgres(), "sqlite": migrations.SQLite()} {
		got = slices.Concat(got, checksums(t, dialect, files), checksums(t, dialect, migrations.Goose(files)))
	}
	text, err := os.ReadFile("testdata/exported.sha256")
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(text)), "\n")
	for _, line := range want {
		if !slices.Contains(got, line) {
			t.Errorf("a released file has changed or is gone: %s", line)
		}
	}
	for _, line := range got {
		if !slices.Contains(want, line) {
			t.Errorf("if this file is new, add it to testdata/exported.sha256: %s", line)
		}
	}
}

func checksums(t *testing.T, dialect string, files fs.FS) (lines []string) {
	t.Helper()
	names, err := fs.Glob(files, "*.sql")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		content, err := fs.ReadFile(files, name)
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, fmt.Sprintf("%x  %s/%s", sha256.Sum256(content), dialect, name))
	}
	return lines
}
