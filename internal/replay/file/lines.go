package file

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"github.com/ackafter/ackafter/internal/text/jsontext"
)

const (
	// MaxLine is the longest line of a replay file, in bytes.
	MaxLine = 256 << 20
	// lineChunk is how much of a line is read at once.
	lineChunk = 64 << 10
)

var (
	errLongLine = fmt.Errorf("is longer than %d bytes", MaxLine)
	errNotUTF8  = errors.New("is not UTF-8: convert the file, for example with iconv -f CP1252 -t UTF-8")
	errZeroByte = errors.New("holds a zero byte, as in UTF-32 or binary data: convert the file to UTF-8")
	errCodePage = errors.New(`was converted through a code page, as by ">" in Windows PowerShell, which has changed its characters: ` +
		"write the file again from cmd.exe")
)

// lineReader reads the lines of a file in UTF-8 or UTF-16.
type lineReader struct {
	text  *bufio.Reader
	utf16 bool
}

func newLineReader(file io.Reader) *lineReader {
	r := &lineReader{text: bufio.NewReaderSize(file, lineChunk)}
	head, _ := r.text.Peek(2) // An error comes again with the first read.
	// JSON starts with ASCII, so a zero byte shows UTF-16 without a byte order mark.
	order := unicode.LittleEndian
	switch {
	case len(head) < 2:
	case string(head) == "\xff\xfe" || head[1] == 0:
		r.utf16 = true
	case string(head) == "\xfe\xff" || head[0] == 0:
		order = unicode.BigEndian
		r.utf16 = true
	}
	if r.utf16 {
		r.text = bufio.NewReaderSize(unicode.UTF16(order, unicode.IgnoreBOM).NewDecoder().Reader(r.text), lineChunk)
	}
	return r
}

// next returns the next line with its end, or io.EOF. It is valid until the next call. A line is kept in chunks
// until it is complete, so one that is rejected costs at most MaxLine of memory.
func (r *lineReader) next() ([]byte, error) {
	var chunks [][]byte
	for size := 0; ; {
		chunk, err := r.text.ReadSlice('\n')
		size += len(chunk)
		switch {
		case size > MaxLine:
			return nil, errLongLine
		case errors.Is(err, bufio.ErrBufferFull) && bytes.IndexByte(chunk, 0) >= 0:
			return nil, errZeroByte
		case errors.Is(err, bufio.ErrBufferFull):
			chunks = append(chunks, bytes.Clone(chunk))
		case err != nil && (size == 0 || !errors.Is(err, io.EOF)):
			return nil, err
		case chunks == nil:
			return chunk, nil
		default:
			return bytes.Join(append(chunks, chunk), nil), nil
		}
	}
}

// check returns a line of next as UTF-8 without its end. Any line may start with a byte order mark, as
// in files that were concatenated.
func (r *lineReader) check(line []byte) ([]byte, error) {
	line = jsontext.TrimBOM(bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r")))
	switch {
	case bytes.IndexByte(line, 0) >= 0:
		return nil, errZeroByte
	case !utf8.Valid(line):
		return nil, errNotUTF8
	case r.utf16 && bytes.ContainsRune(line, utf8.RuneError):
		return nil, errors.New("is not valid UTF-16, or holds U+FFFD: convert the file to UTF-8")
	case r.utf16 && wasMisdecoded(line):
		return nil, errCodePage
	}
	return line, nil
}

// wasMisdecoded reports whether text is UTF-8 that was read in a code page of the Windows console. Its keys would be new ones.
// Hardly any other text is valid UTF-8 in such a code page, unless it is ASCII.
func wasMisdecoded(text []byte) bool {
	if isASCII := utf8.RuneCount(text) == len(text); isASCII {
		return false
	}
	for _, page := range []*charmap.Charmap{charmap.CodePage437, charmap.CodePage850} {
		if original, err := page.NewEncoder().Bytes(text); err == nil && utf8.Valid(original) {
			return true
		}
	}
	return false
}
