package ackafter_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// releasedLinks are the places in the manual that the errors, help texts, comments and alert rules of releases name. Those
// releases are still in use, so never remove one. If a topic moves, its old heading stays and links to the new page.
var releasedLinks = []string{
	"docs/changing-the-key.md",
	"docs/contract.md",
	"docs/deploying.md",
	"docs/deploying.md#a-schema-without-rows",
	"docs/getting-started.md",
	"docs/http.md",
	"docs/kafka.md",
	"docs/moving.md",
	"docs/mysql.md",
	"docs/operations.md",
	"docs/operations.md#a-consumer-falls-behind",
	"docs/operations.md#a-pause-lasts-or-is-ignored",
	"docs/operations.md#an-endpoint-refuses-every-request",
	"docs/operations.md#dead-letters",
	"docs/operations.md#every-message-fails",
	"docs/operations.md#failover-and-restore",
	"docs/operations.md#moving-the-database",
	"docs/operations.md#no-instance-runs",
	"docs/operations.md#outbox-messages",
	"docs/operations.md#the-broker-has-deleted-messages",
	"docs/operations.md#the-broker-is-unreachable",
	"docs/operations.md#the-database-is-unreachable",
	"docs/operations.md#the-purge-falls-behind",
	"docs/operations.md#what-a-rewind-assumes",
	"docs/pipelines.md",
	"docs/rabbitmq.md",
	"docs/replay.md",
	"docs/scaling.md",
	"docs/sqs.md",
	"docs/telemetry.md",
	"docs/testing.md",
	"docs/use-it-with.md",
	"docs/webhooks.md",

	// Messages name these sections in words.
	"docs/deploying.md#findings",
	"docs/deploying.md#name-clashes",
	"docs/deploying.md#renaming-a-consumer",
	"docs/operations.md#a-renamed-consumer",
	"docs/operations.md#other-findings",
}

func TestReleasedLinks(t *testing.T) {
	t.Parallel()
	for _, link := range releasedLinks {
		if err := followLink("README.md", link); err != nil {
			t.Errorf("a release links to %s: %v", link, err)
		}
	}
}

func TestLinksInCodeAndAlertRules(t *testing.T) {
	t.Parallel()
	manualLink := regexp.MustCompile(`docs/[a-z-]+\.md(#[a-z0-9-]+)?`)
	shipped := regexp.MustCompile(`\.(go|ya?ml)$`)
	found := 0
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (path == "bin" || path == ".git" || path == ".services"):
			return filepath.SkipDir
		case entry.IsDir(), !shipped.MatchString(path), strings.HasSuffix(path, "_test.go"):
			return nil
		}
		text, err := os.ReadFile(path)
		for _, link := range manualLink.FindAllString(string(text), -1) {
			found++
			if err := followLink("README.md", link); err != nil {
				t.Errorf("%s links to %s: %v", path, link, err)
			}
		}
		return err
	})
	if err != nil || found == 0 {
		t.Fatalf("found %d links: %v", found, err)
	}
}
