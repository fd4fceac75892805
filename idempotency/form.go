package idempotency

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"strings"
)

// maxParts limits the parts of a form that formSum reads. net/http has the same limit.
const maxParts = 1000

// formSum returns a fingerprint of a multipart body's parts, or nil for other bodies. It leaves out
// the boundary, because many clients choose a new one for every attempt.
func formSum(contentType string, body io.Reader) []byte {
	kind, params, err := mime.ParseMediaType(contentType)
	if err != nil || !strings.HasPrefix(kind, "multipart/") || params["boundary"] == "" {
		return nil
	}
	parts := multipart.NewReader(body, params["boundary"])
	all := sha256.New()
	for n := 0; n <= maxParts; n++ {
		part, err := parts.NextRawPart()
		if errors.Is(err, io.EOF) && n > 0 {
			return all.Sum(nil)
		}
		if err != nil {
			return nil
		}
		content := sha256.New()
		if _, err := io.Copy(content, part); err != nil {
			return nil
		}
		_, _ = fmt.Fprintf(all, "%q %x\n", part.Header, content.Sum(nil))
	}
	return nil
}
