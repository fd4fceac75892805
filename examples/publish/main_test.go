package main

import (
	"context"
	"fmt"
	"os"
)

func Example() {
	if err := run(context.Background(), os.Stdout); err != nil {
		fmt.Println(err)
	}
	// Output:
	// order A1: failed
	// order A1: first_attempt
	// order A1: replay
	// 2 messages; the warehouse ships order A1
}
