package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const declarations = `
type Kind int
const First Kind = 1
type Row struct{ ID int; Kind Kind }
func (r Row) Name() string { return "" }
type Store[Tx any] interface{ Get(tx Tx, ids ...int) *Row }
`

// module writes a module with the packages a and b.
func module(t *testing.T, a, b string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module m\ngo 1.26", "a/a.go": "package a\n" + a, "b/b.go": "package b\n" + b} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// The types move from package a to b and leave aliases. Each row then changes them.
func TestMovedTypes(t *testing.T) {
	t.Parallel()
	const open = "func Open[Tx any](s Store[Tx]) []Row { return nil }\n"
	const aliases = `import "m/b"
type (Kind = b.Kind; Row = b.Record; Store[Tx any] = b.Store[Tx])
const First = b.First
` + open
	released := module(t, declarations+open, "")
	before, err := list(released, released)
	if err != nil {
		t.Fatal(err)
	}
	for name, row := range map[string]struct{ from, to, broken string }{
		"no change":           {},
		"a new field":         {"ID int;", "ID, Other int;", ""},
		"a renamed parameter": {"ids ...", "keys ...", ""},
		"a missing alias":     {"const First = b.First", "", "m/a.First"},
		"another value":       {"= 1", "= 2", "m/a.First"},
		"another field type":  {"ID int;", "ID int64;", "m/a.Row.ID"},
		"another JSON name":   {"ID int;", "ID int `json:\"id\"`;", "m/a.Row.ID json ID"},
		"not comparable":      {"ID int;", "ID int; x []int;", "m/a.Row comparable"},
		"a pointer receiver":  {"(r Record)", "(r *Record)", "m/a.Row.Name"},
		"a new method":        {"interface{", "interface{ Close();", "m/a.Store type"},
		"not variadic":        {"...int", "[]int", "m/a.Store type"},
		"a constraint":        {"Open[Tx any]", "Open[Tx comparable]", "m/a.Open"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			change := strings.NewReplacer(row.from, row.to).Replace
			after, err := list(module(t, change(aliases), change(strings.ReplaceAll(declarations, "Row", "Record"))), released)
			if err != nil {
				t.Fatal(err)
			}
			removed := strings.Join(slices.DeleteFunc(slices.Clone(before), func(line string) bool { return slices.Contains(after, line) }), "\n")
			if (removed == "") != (row.broken == "") || !strings.Contains(removed, row.broken) {
				t.Errorf("removed lines: %q, want %q", removed, row.broken)
			}
		})
	}
}
