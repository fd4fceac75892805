package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// checkSnappy rejects data that declares impossible sizes. The codec allocates them, up to
// 4 GiB, before it reads anything. The data is one block, or blocks in the Java client's frames.
func checkSnappy(data []byte) error {
	const magic, headerSize = "\x82SNAPPY\x00", 16
	if !bytes.HasPrefix(data, []byte(magic)) {
		return checkSnappyBlock(data)
	}
	r := &reader{b: data}
	for r.take(headerSize); r.err == nil && len(r.b) > 0; {
		if err := checkSnappyBlock(r.take(int(r.int32()))); err != nil {
			return err
		}
	}
	return r.err
}

func checkSnappyBlock(block []byte) error {
	const maxRatio = 22 // At best, snappy encodes 64 bytes in 3.
	if size, _ := binary.Uvarint(block); size > maxRatio*uint64(len(block)) {
		return errors.New("a block declares more bytes than it can hold")
	}
	return nil
}
