// Package saved produces the variants in which editors, shells and Windows save a text file:
// different encodings, line endings and white space.
package saved

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

// Forms returns the variants of text, keyed by description. The lines of text must end with LF.
func Forms(text string) map[string]string {
	ends := func(end string) string { return strings.ReplaceAll(text, "\n", end) }
	return map[string]string{
		"clean":                   text,
		"no last line end":        strings.TrimSuffix(text, "\n"),
		"byte order mark":         "\ufeff" + text,
		"CRLF":                    ends("\r\n"),
		"CR":                      ends("\r"),
		"CRCRLF":                  ends("\r\r\n"),
		"blank lines":             "\n" + ends("\n\n"),
		"spaces":                  "  " + ends(" \t\n  "),
		"UTF-16LE":                UTF16("\ufeff"+ends("\r\n"), binary.LittleEndian),
		"UTF-16BE":                UTF16("\ufeff"+text, binary.BigEndian),
		"UTF-16LE without a mark": UTF16(text, binary.LittleEndian),
		"UTF-16BE without a mark": UTF16(text, binary.BigEndian),
	}
}

// UTF16 encodes a text. It adds no byte order mark.
func UTF16(text string, order binary.AppendByteOrder) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		encoded = order.AppendUint16(encoded, unit)
	}
	return string(encoded)
}

// File writes a temporary file, and returns its name.
func File(t testing.TB, content string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}
