package inboxui

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// CheckHost passes a request to next only if its Host header is localhost, a loopback address or one
// of names, with any port. It answers other requests with status 421. Names are compared without case.
//
// Use it for a dashboard that listens on loopback without authentication. Otherwise any web page that
// the user opens could read the dashboard, by pointing its own DNS name at 127.0.0.1.
func CheckHost(next http.Handler, names ...string) http.Handler {
	names = append([]string{"localhost"}, names...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := (&url.URL{Host: r.Host}).Hostname()
		address, err := netip.ParseAddr(host)
		isLoopback := err == nil && address.IsLoopback()
		if isLoopback || slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, host) }) {
			next.ServeHTTP(w, r)
			return
		}
		http.Error(w, "The dashboard does not serve this host name. Open it at localhost, or have the name allowed.", http.StatusMisdirectedRequest)
	})
}
