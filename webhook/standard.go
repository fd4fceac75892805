package webhook

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/eventtime"
)

// StandardWebhooks returns the Verifier for the Standard Webhooks specification, which many partners
// follow: the headers webhook-id, webhook-timestamp and webhook-signature (v1 and v1a). The event's id
// is the webhook-id. It also accepts Svix's names for these headers: svix-id, svix-timestamp and
// svix-signature. The event time is the body's field timestamp, if that is in RFC 3339.
//
// secrets are as the partner shows them. "whpk_..." is the partner's ed25519 public key; "whsec_..."
// or no prefix is a shared secret. During a rotation, pass the old and the new one. It is an error to
// pass none, or one that is empty, is a private key ("whsk_..."), or is not base64 after its prefix.
// Either base64 alphabet works, with or without padding, white space or a leading "v1,".
//
// The signature covers the id, the time and the body. The specification recommends 9 retries in 76
// hours, and this package assumes the same for Svix.
func StandardWebhooks(secrets ...string) (Verifier, error) {
	return newStandard("", secrets)
}

// StandardWebhooksEndpoint is like StandardWebhooks, for partners whose public-key signatures also
// cover the endpoint (v2a). It refuses v1a signatures, which do not. endpoint is the id that the
// partner has assigned; an empty one, or one with a dot, is an error.
func StandardWebhooksEndpoint(endpoint string, secrets ...string) (Verifier, error) {
	if endpoint == "" || strings.Contains(endpoint, ".") {
		return nil, fmt.Errorf("webhook: standard webhooks: endpoint %q: must not be empty nor have a dot", endpoint)
	}
	return newStandard(endpoint, secrets)
}

// standard holds the keys of one endpoint.
type standard struct {
	endpoint string // for v2a; else empty
	secrets  [][]byte
	public   []ed25519.PublicKey
}

func newStandard(endpoint string, secrets []string) (Verifier, error) {
	const partner = "standard webhooks"
	secrets = slices.Clone(secrets)
	for i, text := range secrets {
		secrets[i] = strings.Join(strings.Fields(text), "") // The partners' base64 decoders skip white space.
	}
	if err := checkSecrets(partner, secrets); err != nil {
		return nil, err
	}
	s := &standard{endpoint: endpoint}
	for i, text := range secrets {
		if err := s.add(text); err != nil {
			return nil, fmt.Errorf("webhook: %s: secret %d %w", partner, i+1, err)
		}
	}
	return &scheme{
		partner: partner, verify: s.verify, event: standardEvent, span: standardSpan,
		times: []eventtime.Func{timeInBody("timestamp", eventtime.RFC3339)},
	}, nil
}

// standardPrefix returns the prefix of the request's three header names. They are never
// mixed, so the event's id is always the one that was signed.
func standardPrefix(h http.Header) string {
	if h.Get("Webhook-Signature") == "" && (h.Get("Svix-Signature") != "" || h.Get("Svix-Id") != "") {
		return "Svix-"
	}
	return "Webhook-"
}

func standardEvent(h http.Header, _ []byte) (Event, error) {
	id, err := header(h, standardPrefix(h)+"Id")
	return Event{ID: id}, err
}

var fromURLAlphabet = strings.NewReplacer("-", "+", "_", "/")

// add parses a secret or a public key.
func (s *standard) add(text string) error {
	text = strings.TrimPrefix(text, "v1,") // Supabase shows the signature's version too.
	if strings.HasPrefix(text, "whsk_") {
		return errors.New(`is a private key: it belongs to the partner, whose public key begins with "whpk_"`)
	}
	text, public := strings.CutPrefix(text, "whpk_")
	key, err := base64.RawStdEncoding.DecodeString(fromURLAlphabet.Replace(strings.TrimRight(strings.TrimPrefix(text, "whsec_"), "=")))
	switch {
	case err != nil:
		return errors.New("is not base64 (after its prefix)")
	case len(key) == 0:
		return errors.New("is empty after its prefix")
	case !public:
		s.secrets = append(s.secrets, key)
	case len(key) != ed25519.PublicKeySize:
		return fmt.Errorf("is a public key of %d bytes, must have %d", len(key), ed25519.PublicKeySize)
	default:
		s.public = append(s.public, key)
	}
	return nil
}

func (s *standard) verify(h http.Header, body []byte) error {
	names := standardPrefix(h)
	id, err := header(h, names+"Id")
	if err != nil {
		return err
	}
	at, err := header(h, names+"Timestamp")
	if err != nil {
		return err
	}
	value, err := header(h, names+"Signature")
	if err != nil {
		return err
	}
	symmetric, asymmetric := parseStandard(value, s.version())
	prefix := []byte(id + "." + at + ".")
	if signed(s.secrets, symmetric, prefix, body) != nil && !s.signedPublic(asymmetric, prefix, body) {
		return errSignature
	}
	return checkTime(at)
}

// version returns the label of public-key signatures.
func (s *standard) version() string {
	if s.endpoint != "" {
		return "v2a"
	}
	return "v1a"
}

// parseStandard parses "v1,K5oZ... v1a,hnO3...". It ignores versions other than v1 and public.
func parseStandard(value, public string) (symmetric, asymmetric [][]byte) {
	for item := range strings.SplitSeq(value, " ") {
		version, text, _ := strings.Cut(item, ",")
		unknownVersion := version != "v1" && version != public
		if unknownVersion || len(symmetric)+len(asymmetric) == maxSignatures {
			continue
		}
		switch s, err := base64.StdEncoding.DecodeString(text); {
		case err != nil:
		case version == "v1":
			symmetric = append(symmetric, s)
		default:
			asymmetric = append(asymmetric, s)
		}
	}
	return symmetric, asymmetric
}

// signedPublic reports whether one of the public keys verifies one of the signatures.
func (s *standard) signedPublic(signatures [][]byte, prefix, body []byte) bool {
	if len(s.public) == 0 || len(signatures) == 0 {
		return false
	}
	var content []byte
	if s.endpoint != "" {
		content = sumOf(sha256.New(), [][]byte{[]byte(s.endpoint + "."), prefix, body})
	} else {
		content = append(append(content, prefix...), body...)
	}
	for _, key := range s.public {
		for _, sig := range signatures {
			if ed25519.Verify(key, content, sig) {
				return true
			}
		}
	}
	return false
}
