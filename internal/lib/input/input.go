// Package input reads files and bodies in the forms in which editors, shells and Windows save them.
//
// The package drops byte order marks, converts UTF-16, knows every line end, and limits the size.
// It never replaces a byte that is not UTF-8: [CheckUTF8] finds one. Files can be secret, so only
// the errors about JSON quote a character.
package input

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"unicode"
)

// MaxSetting is the limit, in bytes, of a file with secrets, passwords or certificates. A system's
// bundle of certificates has about 200 kB.
const MaxSetting = 4 << 20

// ReadFile is [Read] for a file. Only an *fs.PathError has the file's name.
func ReadFile(name string, limit int) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return Read(f, limit)
}

// Read returns the text of r as [Decode] does, with "\n" for each line end. It refuses more than
// limit bytes.
func Read(r io.Reader, limit int) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err != nil {
		return nil, err
	}
	if len(text) > limit {
		return nil, fmt.Errorf("the file is larger than the limit of %s", size(limit))
	}
	text, err = Decode(text)
	if bytes.IndexByte(text, '\r') < 0 {
		return text, err
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\r"), []byte("\n")), nil
}

// ReadSetting returns a file with secrets, passwords or certificates, without blank lines and
// without white space around each line.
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

// Trim removes white space around a text. That includes the byte order marks of joined files, and
// the zero-width spaces of text from a web page.
func Trim(text []byte) []byte {
	return bytes.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' })
}

func size(n int) string {
	if n >= 1<<20 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%d bytes", n)
}
