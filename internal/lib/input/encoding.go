package input

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// encoding is the text encoding detected from the first bytes of an input.
type encoding struct {
	bomLen int              // the length of the byte order mark
	utf16  binary.ByteOrder // nil unless the text is UTF-16
}

// sniffLen is the number of bytes that detectEncoding needs.
const sniffLen = 4

func detectEncoding(start []byte) (encoding, error) {
	hasPrefix := func(prefix string) bool { return bytes.HasPrefix(start, []byte(prefix)) }
	// Without a byte order mark, two ASCII characters reveal UTF-16 by their alternating zero bytes
	// (RFC 4627, section 3).
	zeros := func(at, other int) bool {
		return len(start) >= sniffLen && start[at]|start[at+2] == 0 && start[other] != 0 && start[other+2] != 0
	}
	switch {
	case hasPrefix("\xef\xbb\xbf"):
		return encoding{bomLen: 3}, nil
	case hasPrefix("\xff\xfe\x00\x00"), hasPrefix("\x00\x00\xfe\xff"):
		return encoding{}, errors.New("the text is UTF-32: save it as UTF-8")
	case hasPrefix("\x1f\x8b\x08"):
		return encoding{}, errors.New("the text is compressed with gzip: unpack it first")
	case hasPrefix("\xff\xfe"):
		return encoding{2, binary.LittleEndian}, nil
	case hasPrefix("\xfe\xff"):
		return encoding{2, binary.BigEndian}, nil
	case zeros(1, 0):
		return encoding{0, binary.LittleEndian}, nil
	case zeros(0, 1):
		return encoding{0, binary.BigEndian}, nil
	}
	return encoding{}, nil
}

// IsUTF16 reports whether [Decode] treats a text that begins with start as UTF-16.
func IsUTF16(start []byte) bool {
	e, _ := detectEncoding(start)
	return e.utf16 != nil
}

// Decode drops a byte order mark, and converts UTF-16 to UTF-8. It does not copy other text.
func Decode(text []byte) ([]byte, error) {
	e, err := detectEncoding(text)
	if err != nil {
		return nil, err
	}
	text = text[e.bomLen:]
	if e.utf16 == nil {
		return text, nil
	}
	text, err = io.ReadAll(&utf16Reader{src: bufio.NewReader(bytes.NewReader(text)), order: e.utf16})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", position(text, len(text)), err)
	}
	return text, nil
}

// newDecodingReader is the streaming form of [Decode].
func newDecodingReader(r io.Reader) (*bufio.Reader, error) {
	const buffer = 64 << 10
	src := bufio.NewReaderSize(r, buffer)
	start, err := src.Peek(sniffLen)
	if err != nil && err != io.EOF {
		return nil, err
	}
	e, err := detectEncoding(start)
	_, _ = src.Discard(e.bomLen) // This cannot fail, because the bytes are buffered.
	if e.utf16 != nil {
		src = bufio.NewReaderSize(&utf16Reader{src: src, order: e.utf16}, buffer)
	}
	return src, err
}

// utf16Reader converts UTF-16 to UTF-8, and returns an error for invalid input. The decoder in
// golang.org/x/text would silently substitute U+FFFD.
type utf16Reader struct {
	src   *bufio.Reader
	order binary.ByteOrder
	ready bytes.Buffer
	err   error
}

var errHalfCharacter = errors.New("the text is UTF-16 and has half of a character")

// Read blocks for at most one character, so that a line from a pipe is passed on immediately.
func (u *utf16Reader) Read(p []byte) (int, error) {
	for u.err == nil && u.ready.Len() < len(p) && (u.ready.Len() == 0 || u.src.Buffered() >= 4) {
		var r rune
		r, u.err = u.readRune()
		if u.err == nil {
			u.ready.WriteRune(r)
		}
	}
	if u.ready.Len() == 0 {
		return 0, u.err
	}
	return u.ready.Read(p)
}

func (u *utf16Reader) readRune() (rune, error) {
	first, err := u.readCodeUnit()
	if !utf16.IsSurrogate(first) {
		return first, err
	}
	second, err := u.readCodeUnit()
	if err != nil && err != io.EOF {
		return 0, err
	}
	if r := utf16.DecodeRune(first, second); r != utf8.RuneError {
		return r, nil
	}
	return 0, errHalfCharacter
}

func (u *utf16Reader) readCodeUnit() (rune, error) {
	pair, err := u.src.Peek(2)
	if len(pair) == 1 && err == io.EOF {
		err = errHalfCharacter
	}
	if err != nil {
		return 0, err
	}
	unit := rune(u.order.Uint16(pair))
	_, err = u.src.Discard(2)
	return unit, err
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
