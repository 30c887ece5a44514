package input

import (
	"bytes"
	"errors"
	"fmt"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrNUL is the error for text with a NUL byte.
var ErrNUL = errors.New("the text has a NUL byte, as in UTF-16 without a byte order mark, UTF-32 or gzip: " +
	"save it as plain UTF-8")

var errHalfCharacter = errors.New("the text is UTF-16 and has half of a character")

// Decode drops a byte order mark, and converts UTF-16 to UTF-8 if the mark says so. With an error,
// it returns the text before the fault.
func Decode(raw []byte) ([]byte, error) {
	text, _, err := transform.Bytes(newDecoder(), raw)
	if err != nil {
		return text, fmt.Errorf("%s: %w", position(text, len(text)), err)
	}
	return text, nil
}

// decoder adds two checks to the library's decoder. It fails at a NUL byte, and where the library
// has substituted U+FFFD for invalid UTF-16.
type decoder struct {
	transform.Transformer
	start string // the first two bytes of the input
}

func newDecoder() *decoder {
	return &decoder{Transformer: unicode.BOMOverride(transform.Nop)}
}

// encodedReplacement maps each byte order mark of UTF-16 to the bytes of U+FFFD in that order.
var encodedReplacement = map[string][]byte{"\xff\xfe": {0xfd, 0xff}, "\xfe\xff": {0xff, 0xfd}}

// Transform implements [transform.Transformer].
func (d *decoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF)
	if at := bytes.IndexByte(dst[:nDst], 0); at >= 0 {
		nDst = at
		err = ErrNUL
	}

	if d.start == "" && nSrc >= 2 {
		d.start = string(src[:2])
		src = src[2:]
	}
	replacement := encodedReplacement[d.start]
	if replacement == nil { // Only UTF-16 is converted.
		return nDst, nSrc, err
	}
	for at, r := range string(dst[:nDst]) {
		if r == utf8.RuneError && !bytes.HasPrefix(src, replacement) {
			return at, nSrc, errHalfCharacter
		}
		src = src[2*utf16.RuneLen(r):]
	}
	return nDst, nSrc, err
}

// CheckUTF8 returns an error with the position of the first byte that is not valid UTF-8.
func CheckUTF8(text []byte) error {
	if utf8.Valid(text) {
		return nil
	}
	for at := 0; ; {
		r, n := utf8.DecodeRune(text[at:])
		if r == utf8.RuneError && n == 1 {
			return fmt.Errorf("the text is not valid UTF-8 %s: save it as UTF-8", position(text, at))
		}
		at += n
	}
}

// position describes the offset at by line and column, or by byte number if text is a single line.
func position(text []byte, at int) string {
	if bytes.IndexByte(bytes.TrimRight(text, "\n"), '\n') < 0 {
		return fmt.Sprintf("at byte %d", at+1)
	}
	before := text[:at]
	line := before[bytes.LastIndexByte(before, '\n')+1:]
	return fmt.Sprintf("at line %d, column %d", bytes.Count(before, []byte("\n"))+1, utf8.RuneCount(line)+1)
}
