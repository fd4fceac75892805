package webhook

import (
	"net/http"
	"slices"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/text/secretname"
)

// This file finds the secrets that the verifier does not know, such as a gateway's API key, by their names.

// urlHeaders are those in which a proxy repeats the URL, whose path or query may be a secret.
var urlHeaders = []string{
	"referer", "x-original-uri", "x-original-url", "x-forwarded-uri", "x-forwarded-url", "x-forwarded-path", "x-request-uri", "x-rewrite-url",
	"x-envoy-original-path", "x-replaced-path", "x-waws-unencoded-url",
}

// maxQuerySecrets limits the work that a stranger's query causes.
const maxQuerySecrets = 16

func secretsOfQuery(r *http.Request) (secrets []string) {
	for name, pair := range form(r.URL.RawQuery).pairs() {
		if value, _ := valueOfPair(pair); len(value) >= shortestSecret && secretname.MayBe(name) {
			if secrets = append(secrets, value); len(secrets) == maxQuerySecrets {
				break
			}
		}
	}
	return secrets
}

// withoutCredentials separates the headers that may hold a secret from the others.
func withoutCredentials(r *http.Request, headers broker.Headers) (kept, credentials broker.Headers) {
	secrets := secretsOfQuery(r)
	if r.URL.RawQuery != "" {
		secrets = append(secrets, "?"+r.URL.RawQuery)
	}
	kept = make(broker.Headers, 0, len(headers))
	for _, h := range headers {
		repeatsQuery := len(secrets) > 0 && containsSpelled(string(h.Value), secrets)
		if repeatsQuery || secretname.HasWord(h.Name) || slices.Contains(urlHeaders, h.Name) {
			credentials = append(credentials, h)
		} else {
			kept = append(kept, h)
		}
	}
	return kept, credentials
}
