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

// Forms returns the readable variants of text, keyed by description. The lines of text must end
// with LF.
func Forms(text string) map[string]string {
	ends := func(end string) string { return strings.ReplaceAll(text, "\n", end) }
	return map[string]string{
		"clean":            text,
		"no last line end": strings.TrimSuffix(text, "\n"),
		"byte order mark":  "\ufeff" + text,
		"CRLF":             ends("\r\n"),
		"CR":               ends("\r"),
		"CRCRLF":           ends("\r\r\n"),
		"blank lines":      "\n" + ends("\n\n"),
		"spaces":           "  " + ends(" \t\n  "),
		"UTF-16LE":         UTF16("\ufeff"+ends("\r\n"), binary.LittleEndian),
		"UTF-16BE":         UTF16("\ufeff"+text, binary.BigEndian),
	}
}

// Unreadable is a variant of a text that Outbox must refuse.
type Unreadable struct {
	Content string
	Cause   string // a part of the error message
}

// UnreadableForms returns the variants of text that Outbox must refuse, keyed by description.
func UnreadableForms(text string) map[string]Unreadable {
	const (
		nul  = "NUL byte"
		half = "half of a character"
	)
	le := UTF16("\ufeff"+text, binary.LittleEndian)
	be := UTF16("\ufeff"+text, binary.BigEndian)
	return map[string]Unreadable{
		"UTF-16LE without a mark":   {le[2:], nul},
		"UTF-16BE without a mark":   {be[2:], nul},
		"UTF-32LE":                  {utf32("\ufeff"+text, binary.LittleEndian), nul},
		"UTF-32BE":                  {utf32("\ufeff"+text, binary.BigEndian), nul},
		"UTF-32LE without a mark":   {utf32(text, binary.LittleEndian), nul},
		"UTF-32BE without a mark":   {utf32(text, binary.BigEndian), nul},
		"UTF-16 appended to UTF-8":  {text + le, nul},
		"NUL at the end":            {strings.TrimSuffix(text, "\n") + "\x00", nul},
		"an odd number of bytes":    {le[:len(le)-1], half},
		"a high surrogate alone":    {le[:4] + "\x3d\xd8" + le[4:], half},
		"a low surrogate alone":     {be[:4] + "\xde\x00" + be[4:], half},
		"a surrogate as final unit": {be + "\xd8\x3d", half},
	}
}

// IsRefusedBy reports whether err is an error that names the cause.
func (u Unreadable) IsRefusedBy(err error) bool {
	return err != nil && strings.Contains(err.Error(), u.Cause)
}

func utf32(text string, order binary.AppendByteOrder) string {
	var encoded []byte
	for _, r := range text {
		encoded = order.AppendUint32(encoded, uint32(r))
	}
	return string(encoded)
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
