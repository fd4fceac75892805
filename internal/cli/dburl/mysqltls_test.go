package dburl

import (
	"crypto/tls"
	"encoding/pem"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

func TestSSLModesVerify(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(nil) // Its certificate is for example.com.
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.StartTLS()
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		options, name string
		accepted      bool
	}{
		{"ssl-mode=REQUIRED", "other", true},
		{"ssl-mode=VERIFY_CA", "example.com", false},
		{"ssl-mode=VERIFY_CA&ssl-ca=" + ca, "other", true},
		{"ssl-mode=VERIFY_IDENTITY&ssl-ca=" + ca, "other", false},
		{"ssl-ca=" + ca, "example.com", true},
	} {
		a, err := Parse("app@tcp(db)/shop?"+c.options, "")
		if err != nil {
			t.Fatal(err)
		}
		a.MySQL.TLS.ServerName = c.name
		conn, err := (&tls.Dialer{Config: a.MySQL.TLS}).DialContext(t.Context(), "tcp", server.Listener.Addr().String())
		if err == nil {
			_ = conn.Close()
		}
		if (err == nil) != c.accepted || a.MySQL.AllowFallbackToPlaintext {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
