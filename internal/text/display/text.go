// Package display formats stored texts, numbers and times for people. The command and the dashboard
// share it, so that they show a value in the same way.
package display

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Printable escapes line breaks, control characters and invalid UTF-8. Keys and errors are untrusted,
// and must not control the terminal.
func Printable(s string) string {
	if !strings.ContainsFunc(s, unprintable) && utf8.ValidString(s) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); {
		r, size := utf8.DecodeRuneInString(s[i:])
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, s[i])
		case unprintable(r):
			quoted := strconv.QuoteRuneToASCII(r)
			b.WriteString(quoted[1 : len(quoted)-1])
		default:
			b.WriteRune(r)
		}
		i += size
	}
	return b.String()
}

func unprintable(r rune) bool { return !unicode.IsPrint(r) }

// Shortened returns s with at most limit characters; the last one is an
// ellipsis when something was cut off.
func Shortened(s string, limit int) string {
	if utf8.RuneCountInString(s) <= limit {
		return s
	}
	runes := []rune(s)
	return string(runes[:limit-1]) + "…"
}

// Block formats b for a terminal. It keeps line breaks and tabs, and escapes other control characters.
// Binary data becomes a hex dump.
func Block(b []byte) string {
	if !utf8.Valid(b) || strings.ContainsRune(string(b), 0) {
		return strings.TrimSuffix(hex.Dump(b), "\n")
	}
	lines := strings.Split(strings.TrimSuffix(string(b), "\n"), "\n")
	for i, line := range lines {
		parts := strings.Split(strings.TrimSuffix(line, "\r"), "\t")
		for j := range parts {
			parts[j] = Printable(parts[j])
		}
		lines[i] = strings.Join(parts, "\t")
	}
	return strings.Join(lines, "\n")
}

// maxIndent is the deepest JSON that is indented. Indenting multiplies the size by the depth.
const maxIndent = 20

// PrettyJSON returns b indented if it is JSON that is nested at most 20 deep, and otherwise as it is.
func PrettyJSON(b []byte) []byte {
	var out bytes.Buffer
	if !isShallow(b) || json.Indent(&out, b, "", "  ") != nil {
		return b
	}
	return out.Bytes()
}

func isShallow(b []byte) bool {
	depth := 0
	inString := false
	for i := 0; i < len(b) && depth <= maxIndent; i++ {
		switch c := b[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			depth++
		case c == ']' || c == '}':
			depth--
		}
	}
	return depth <= maxIndent
}

// Place joins a source and a position in it.
func Place(source, position string) string {
	switch {
	case position == "":
		return source
	case source == "":
		return "position " + position
	}
	return source + " at position " + position
}

// ShellQuote returns s as one argument of a POSIX shell.
func ShellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
