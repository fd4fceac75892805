package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestDocs(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../../docs/sqlite.md", "main.go")
}

// The second run finds the key of the first.
func Example() {
	dir, err := os.MkdirTemp("", "shop")
	if err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	for range 2 {
		if err := run(context.Background(), filepath.Join(dir, "shop.db")); err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// first_attempt
	// replay
	// replay
	// replay
}
