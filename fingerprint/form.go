package fingerprint

import (
	"crypto/sha256"
	"hash"
	"slices"
)

// form is the canonical form of a body or of a member's value while it is written. It can be
// 150 times as long as its JSON (1e1000), so it is hashed piece by piece. All forms of a
// body share one buffer, as a stack.
type form struct {
	start  int       // in the buffer
	hashed hash.Hash // of the part that has left the buffer, or nil
}

const (
	// longValue is the length above which a member's value counts by its hash.
	longValue = 256
	// spillSize is how much of a form the buffer holds before it is hashed.
	spillSize = 1024
)

// spill moves a long form from buf into its hash, and returns the rest of buf.
func (f *form) spill(buf []byte) []byte {
	if len(buf)-f.start <= spillSize {
		return buf
	}
	if f.hashed == nil {
		f.hashed = sha256.New()
	}
	f.hashed.Write(buf[f.start:])
	return buf[:f.start]
}

// appendSum appends the SHA-256 of the complete form to dst.
func (f *form) appendSum(dst, buf []byte) []byte {
	if f.hashed == nil {
		sum := sha256.Sum256(buf[f.start:])
		return append(dst, sum[:]...)
	}
	f.hashed.Write(buf[f.start:])
	return f.hashed.Sum(dst)
}

// memberValue returns a copy of the complete form, or its hash if it is long.
func (f *form) memberValue(buf []byte) []byte {
	if f.hashed == nil && len(buf)-f.start <= longValue {
		return slices.Clone(buf[f.start:])
	}
	return f.appendSum([]byte{kindLong}, buf)
}
