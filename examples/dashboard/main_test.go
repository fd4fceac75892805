package main

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestDashboard(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	printed, out := io.Pipe()
	done := make(chan error, 1)
	go func() {
		defer out.Close()
		done <- run(ctx, out, "127.0.0.1:0")
	}()
	defer func() {
		stop()
		_ = printed.Close()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	line, err := bufio.NewReader(printed).ReadString('\n')
	root, ok := strings.CutSuffix(line, "/inbox/?period=5m&refresh=on\n")
	if err != nil || !ok {
		t.Fatalf("the first line is %q, error %v", line, err)
	}
	waitFor(ctx, t, root+"/inbox/?view=search&q=4711", "4711|paid", "4711|shipped", "checkout")
	waitFor(ctx, t, root+"/", "billing", "shipping", "checkout")
	waitFor(ctx, t, root+"/inbox/?view=failures", "conflict", "no exchange rate for CHF")
}

func TestOnlyLoopback(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // If the check were missing, run would still stop before it listens.
	for _, listen := range []string{":8484", "0.0.0.0:8484", "[::]:8484", "shop.example:8484", "127.0.0.1"} {
		if err := run(ctx, io.Discard, listen); err == nil || !strings.Contains(err.Error(), "must be a loopback address") {
			t.Errorf("%s: %v", listen, err)
		}
	}
}

var tags = regexp.MustCompile(`<[^>]*>`)

// waitFor reloads a page until it shows all the texts.
func waitFor(ctx context.Context, t *testing.T, url string, texts ...string) {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	var page string
	for _, text := range texts {
		for !strings.Contains(page, text) {
			<-ticker.C
			body, err := get(ctx, client, url)
			if err != nil {
				t.Fatalf("wait for %q: %v; the last page was:\n%s", text, err, page)
			}
			page = tags.ReplaceAllString(string(body), "")
		}
	}
}

func get(ctx context.Context, client *http.Client, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}
