package main

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"

	"github.com/ackafter/ackafter/internal/jsontext"
)

// maxLine is the longest line of a replay file, in bytes.
const maxLine = 256 << 20

// lineReader reads the lines of a file in UTF-8 or UTF-16.
type lineReader struct {
	*bufio.Scanner
	utf16 bool
}

func newLineReader(file io.Reader) *lineReader {
	buffered := bufio.NewReader(file)
	head, _ := buffered.Peek(2) // An error comes again with the first read.
	var text io.Reader = buffered
	r := &lineReader{}
	// JSON starts with ASCII, so a zero byte shows UTF-16 without a byte order mark.
	switch {
	case len(head) < 2:
	case string(head) == "\xff\xfe" || head[1] == 0:
		text, r.utf16 = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewDecoder().Reader(buffered), true
	case string(head) == "\xfe\xff" || head[0] == 0:
		text, r.utf16 = unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM).NewDecoder().Reader(buffered), true
	}
	r.Scanner = bufio.NewScanner(text)
	r.Buffer(nil, maxLine)
	return r
}

// line returns the current line in UTF-8. Any line may start with a byte order mark, as
// in files that were concatenated.
func (r *lineReader) line() ([]byte, error) {
	line := jsontext.TrimBOM(r.Bytes())
	switch {
	case bytes.IndexByte(line, 0) >= 0:
		return nil, errors.New("holds a zero byte, as in UTF-32 or binary data: convert the file to UTF-8")
	case !utf8.Valid(line):
		return nil, errors.New("is not UTF-8: convert the file, for example with iconv -f CP1252 -t UTF-8")
	case r.utf16 && bytes.ContainsRune(line, utf8.RuneError):
		return nil, errors.New("is not valid UTF-16, or holds U+FFFD: convert the file to UTF-8")
	}
	return line, nil
}
