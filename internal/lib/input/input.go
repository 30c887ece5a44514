// Package input reads text from files and request bodies, in the encodings that editors, shells and
// Windows produce.
//
// Text is UTF-8, unless a byte order mark says that it is UTF-16. Nothing is guessed, and no byte
// is replaced: text with a NUL byte and invalid UTF-16 are refused, and invalid UTF-8 is passed on.
// Use [CheckUTF8] to detect that. Files can hold secrets, so errors quote no content, except that
// JSON errors quote one character.
//
// Outbox reads all its text through this package, with these exceptions:
//
//   - The certificates and the service file for a PostgreSQL connection must be plain UTF-8, with
//     LF or CRLF line endings, because pgx reads them.
//   - An archive file must remain UTF-8 with LF or CRLF, because Outbox appends to it.
//   - The limit of 4 MiB for certificates is not checked for SSL_CERT_FILE, or when a PostgreSQL
//     certificate or service file is a pipe instead of a regular file.
package input

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"unicode"
)

// MaxSetting is the maximum size in bytes of a file with secrets, passwords or certificates. For
// comparison, a system's CA bundle is about 200 kB.
const MaxSetting = 4 << 20

// ReadFile applies [Read] to a file. Only an error of type *fs.PathError includes the file's name.
func ReadFile(name string, limit int) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return Read(f, limit)
}

// Read reads r, applies [Decode], and normalises line endings to "\n". It returns an error if r has
// more than limit bytes.
func Read(r io.Reader, limit int) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err != nil {
		return nil, err
	}
	if len(text) > limit {
		return nil, fmt.Errorf("the file is larger than the limit of %s", formatSize(limit))
	}
	text, err = Decode(text)
	if err != nil {
		return nil, err
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\r"), []byte("\n")), nil
}

// ReadSetting reads a file with secrets, passwords or certificates. It trims each line and drops
// blank lines.
func ReadSetting(name string) ([]byte, error) {
	text, err := ReadFile(name, MaxSetting)
	tidy := make([]byte, 0, len(text)+1)
	for line := range bytes.Lines(text) {
		line = Trim(line)
		if len(line) > 0 {
			tidy = append(append(tidy, line...), '\n')
		}
	}
	return Trim(tidy), err
}

// Trim removes leading and trailing white space. It also removes the byte order marks left by
// concatenating files, and the zero-width spaces of text copied from a web page.
func Trim(text []byte) []byte {
	return bytes.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' })
}

func formatSize(n int) string {
	if n >= 1<<20 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%d bytes", n)
}
