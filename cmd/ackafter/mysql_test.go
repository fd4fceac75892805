package main

import (
	"strings"
	"testing"
)

func TestMySQLOptionsOnAServer(t *testing.T) {
	t.Parallel()
	term := onMySQL(t)
	dsn := strings.Replace(term.url, "@tcp(", "@(", 1)
	for option, want := range map[string]string{
		"ssl-mode=DISABLED":        "there are no tables",
		"ssl-mode=preferred":       "there are no tables",
		"ssl-mode=VERIFY_IDENTITY": "tls", // The server has none, or its own certificate.
		"sslmode=require":          "use tls or ssl-mode",
		"useSSL=true":              "use tls or ssl-mode",
	} {
		term.url = dsn + "?" + option
		if o := term.run("migrate", "status"); !strings.Contains(strings.ToLower(o.stdout+o.stderr), want) {
			t.Errorf("%s: %+v", option, o)
		}
	}
}
