package tables_test

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/migrations"
)

var (
	createTable = regexp.MustCompile(`(?ims)^\s*create\s+table\s+(?:if not exists )?(\w+)(.*?)^\)`)
	renameTable = regexp.MustCompile(`(?i)(\w+) rename to `)
)

// created is what a migration says about a table.
type created struct {
	version    int
	definition string
}

func createdBy(t *testing.T, files fs.FS) map[string]created {
	t.Helper()
	names, err := fs.Glob(files, "*.up.sql")
	noError(t, err)
	all := map[string]created{}
	for _, name := range names {
		script, err := fs.ReadFile(files, name)
		noError(t, err)
		number, _, _ := strings.Cut(name, "_")
		version, err := strconv.Atoi(number)
		noError(t, err)
		for _, match := range createTable.FindAllStringSubmatch(string(script), -1) {
			all[match[1]] = created{version, match[2]}
		}
		for _, match := range renameTable.FindAllStringSubmatch(string(script), -1) {
			delete(all, match[1]) // SQLite changes a table by copying it.
		}
	}
	return all
}

func TestListHasEveryTableOfTheMigrations(t *testing.T) {
	t.Parallel()
	for dialect, files := range map[string]fs.FS{"postgres": migrations.Postgres(), "mysql": migrations.MySQL(), "sqlite": migrations.SQLite()} {
		for name := range createdBy(t, files) {
			if tables.Named(name).Name == "" {
				t.Errorf("a migration for %s creates %s: add it to tables.All", dialect, name)
			}
		}
	}
	onPostgres := createdBy(t, migrations.Postgres())
	for _, table := range tables.All {
		c := onPostgres[table.Name]
		if c.version != table.Version || strings.Contains(c.definition, " as identity") != table.Sequenced {
			t.Errorf("%+v does not match migration %d:%s", table, c.version, c.definition)
		}
	}
}

// The steps for moving the database refer to this list.
func TestManualDescribesEveryTable(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(page(t, "database.md"), "\n## Tables\n")
	section, _, _ = strings.Cut(section, "\n#")
	firstColumn := strings.Join(regexp.MustCompile(`(?m)^\|[^|]+`).FindAllString(section, -1), "")
	wantNames(t, firstColumn, "`(\\w+)`", tables.Names(nil))
}

func TestManualAdvancesEverySequence(t *testing.T) {
	t.Parallel()
	sequenced := tables.Names(func(t tables.Table) bool { return t.Sequenced })
	wantNames(t, page(t, "moving-the-database.md"), `setval\(pg_get_serial_sequence\('(\w+)'`, sequenced)
}

// wantNames checks that a pattern's group finds each name once, and nothing else.
func wantNames(t *testing.T, text, pattern string, want []string) {
	t.Helper()
	var got []string
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		got = append(got, match[1])
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("%s finds %q, want %q", pattern, got, want)
	}
}

func page(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/" + name)
	noError(t, err)
	return string(text)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
