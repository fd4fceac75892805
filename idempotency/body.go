package idempotency

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"os"
)

// maxMemory is how much of a request's body is kept in memory.
const maxMemory = 1 << 20

// errConsumed means that an earlier handler has read the body. Without this error, all requests would
// have the same fingerprint.
var errConsumed = errors.New("the body was read by a handler outside of the middleware: put the middleware outside of it")

// requestBody is a buffered request body. It is read in advance for the fingerprint, and each run of
// the handler reads it again.
type requestBody struct {
	memory []byte
	file   *os.File // the whole body if it exceeds maxMemory; otherwise nil
	name   string   // the file's name, if it could not be unlinked while open
	size   int64
	sum    []byte // SHA-256 of the body, if it is in a file
}

// readBody buffers the body. One above limit is an *http.MaxBytesError; 0 means no limit.
func readBody(w http.ResponseWriter, r *http.Request, limit int64) (_ *requestBody, err error) {
	if r.Body == nil || r.Body == http.NoBody {
		return &requestBody{}, nil
	}
	from := io.Reader(r.Body)
	if limit > 0 {
		from = http.MaxBytesReader(w, r.Body, limit)
	}
	b := &requestBody{}
	if n := r.ContentLength; n > 0 && n <= maxMemory {
		b.memory = make([]byte, 0, n+bytes.MinRead) // Read without growing.
	}
	head := bytes.NewBuffer(b.memory)
	if b.size, err = io.Copy(head, io.LimitReader(from, maxMemory+1)); err != nil {
		return nil, err
	}
	b.memory = head.Bytes()
	if b.size <= maxMemory {
		if b.size == 0 && r.ContentLength > 0 {
			return nil, errConsumed
		}
		return b, nil
	}
	defer func() {
		if err != nil {
			b.close()
		}
	}()
	if b.file, err = os.CreateTemp("", "idempotency-"); err != nil {
		return nil, &localError{err}
	}
	// An unlinked file disappears even if the process is killed. Some systems cannot unlink an open
	// file.
	if os.Remove(b.file.Name()) != nil {
		b.name = b.file.Name()
	}
	hash := sha256.New()
	to := io.MultiWriter(hash, localWriter{b.file})
	if _, err := to.Write(b.memory); err != nil {
		return nil, err
	}
	rest, err := io.Copy(to, from)
	if err != nil {
		return nil, err
	}
	b.memory = nil
	b.size = b.size + rest
	b.sum = hash.Sum(nil)
	return b, nil
}

// localError is a failure of the local disk, which the client has not caused.
type localError struct{ error }

func (e *localError) Unwrap() error { return e.error }

type localWriter struct{ file *os.File }

func (w localWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	if err != nil {
		return n, &localError{err}
	}
	return n, nil
}

// reader reads the body from its start.
func (b *requestBody) reader() io.ReadCloser {
	if b.file != nil {
		return io.NopCloser(io.NewSectionReader(b.file, 0, b.size))
	}
	return io.NopCloser(bytes.NewReader(b.memory))
}

// close deletes the temporary file.
func (b *requestBody) close() {
	if b.file != nil {
		_ = b.file.Close()
	}
	if b.name != "" {
		_ = os.Remove(b.name)
	}
}
