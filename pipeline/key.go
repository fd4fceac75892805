package pipeline

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/ackafter/ackafter/inbox"
)

// derive returns the key of a step: a hash in the form of a version 8 UUID. It must never change
// between releases.
func derive(k inbox.Key, step string) string {
	h := sha256.New()
	var n [8]byte
	for _, part := range []string{"ackafter pipeline 1", k.Tenant, k.Consumer, k.MessageKey, step} {
		binary.BigEndian.PutUint64(n[:], uint64(len(part)))
		h.Write(n[:])
		h.Write([]byte(part))
	}
	b := h.Sum(nil)[:16]
	b[6] = b[6]&0x0f | 0x80
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
