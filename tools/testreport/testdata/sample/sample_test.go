// Package sample has one test for each way in which a test can end.
package sample

import (
	"os"
	"testing"
)

func TestPasses(*testing.T)           {}
func TestFails(t *testing.T)          { t.Run("a/b", func(t *testing.T) { t.Error("wrong") }) }
func TestNeedsServer(t *testing.T)    { t.Skip("needs a server in SAMPLE") }
func TestNeedsServerToo(t *testing.T) { t.Skip("needs a server in SAMPLE") }
func TestDoesNotApply(t *testing.T)   { t.Skip("the database has one writer") }
func TestCrashes(*testing.T)          { os.Exit(2) }
