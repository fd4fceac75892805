package inbox

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

func TestDocumentedDefaults(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../docs/defaults.md")
	if err != nil {
		t.Fatal(err)
	}
	page := string(text)
	units := map[string]int64{
		"": 1, "MiB": 1 << 20,
		"ms": int64(time.Millisecond), "s": int64(time.Second), "min": int64(time.Minute), "days": int64(24 * time.Hour),
	}
	cfg := new(Config).withDefaults(10, 1)
	rows := regexp.MustCompile("\n\\| `([\\w.]+)` \\| (\\w+) ?(\\w*) \\|").FindAllStringSubmatch(page, -1)
	if len(rows) == 0 || len(rows) != strings.Count(page, "\n| `") {
		t.Fatalf("only %d rows can be read", len(rows))
	}
	for _, row := range rows {
		field := reflect.ValueOf(*cfg)
		for name := range strings.SplitSeq(row[1], ".") {
			field = field.FieldByName(name)
		}
		matches := fmt.Sprint(field) == row[2]
		if n, err := strconv.ParseInt(row[2], 10, 64); err == nil {
			matches = field.Int() == n*units[row[3]]
		}
		if !matches {
			t.Errorf("%s is %v, but the page says %s %s", row[1], field, row[2], row[3])
		}
	}

	var longest time.Duration
	for failures := 1; failures < cfg.Retry.MaxAttempts; failures++ {
		longest += retry.Step(failures, cfg.Retry.Backoff, cfg.Retry.MaxBackoff)
	}
	want := fmt.Sprintf("%.0f minutes on average, and %.0f at most", longest.Minutes()/2, longest.Minutes())
	if !strings.Contains(page, want) {
		t.Errorf("the page lacks %q", want)
	}
}
