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

// encoding is the encoding that the first bytes of a text show.
type encoding struct {
	mark  int              // the length of the byte order mark
	utf16 binary.ByteOrder // nil: the bytes stay as they are
}

// startBytes is how many bytes encodingOf needs.
const startBytes = 4

func encodingOf(start []byte) (encoding, error) {
	has := func(prefix string) bool { return bytes.HasPrefix(start, []byte(prefix)) }
	// Without a mark, the zero bytes of two ASCII characters show UTF-16 (RFC 4627, section 3).
	zeros := func(at, other int) bool {
		return len(start) >= startBytes && start[at]|start[at+2] == 0 && start[other] != 0 && start[other+2] != 0
	}
	switch {
	case has("\xef\xbb\xbf"):
		return encoding{mark: 3}, nil
	case has("\xff\xfe\x00\x00"), has("\x00\x00\xfe\xff"):
		return encoding{}, errors.New("the text is UTF-32: save it as UTF-8")
	case has("\x1f\x8b\x08"):
		return encoding{}, errors.New("the text is compressed with gzip: unpack it first")
	case has("\xff\xfe"):
		return encoding{2, binary.LittleEndian}, nil
	case has("\xfe\xff"):
		return encoding{2, binary.BigEndian}, nil
	case zeros(1, 0):
		return encoding{0, binary.LittleEndian}, nil
	case zeros(0, 1):
		return encoding{0, binary.BigEndian}, nil
	}
	return encoding{}, nil
}

// IsUTF16 reports whether [Decode] converts a text with this start.
func IsUTF16(start []byte) bool {
	e, _ := encodingOf(start)
	return e.utf16 != nil
}

// Decode drops a byte order mark, and converts UTF-16 to UTF-8. It does not copy other text.
func Decode(text []byte) ([]byte, error) {
	e, err := encodingOf(text)
	if err != nil {
		return nil, err
	}
	text = text[e.mark:]
	if e.utf16 == nil {
		return text, nil
	}
	text, err = io.ReadAll(&utf16Reader{from: bufio.NewReader(bytes.NewReader(text)), order: e.utf16})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", place(text, len(text)), err)
	}
	return text, nil
}

// decoding is [Decode] for a stream.
func decoding(r io.Reader) (*bufio.Reader, error) {
	const buffer = 64 << 10
	from := bufio.NewReaderSize(r, buffer)
	start, err := from.Peek(startBytes)
	if err != nil && err != io.EOF {
		return nil, err
	}
	e, err := encodingOf(start)
	_, _ = from.Discard(e.mark) // the mark is in the buffer
	if e.utf16 != nil {
		from = bufio.NewReaderSize(&utf16Reader{from: from, order: e.utf16}, buffer)
	}
	return from, err
}

// utf16Reader converts UTF-16 to UTF-8. The decoder of golang.org/x/text cannot report a broken
// character: it writes U+FFFD.
type utf16Reader struct {
	from  *bufio.Reader
	order binary.ByteOrder
	ready bytes.Buffer
	err   error
}

var errHalfCharacter = errors.New("the text is UTF-16 and has half of a character")

// Read waits for one character at most, so a line from a pipe is passed on at once.
func (u *utf16Reader) Read(p []byte) (int, error) {
	for u.err == nil && u.ready.Len() < len(p) && (u.ready.Len() == 0 || u.from.Buffered() >= 4) {
		var r rune
		r, u.err = u.character()
		if u.err == nil {
			u.ready.WriteRune(r)
		}
	}
	if u.ready.Len() == 0 {
		return 0, u.err
	}
	return u.ready.Read(p)
}

func (u *utf16Reader) character() (rune, error) {
	first, err := u.unit()
	if !utf16.IsSurrogate(first) {
		return first, err
	}
	second, err := u.unit()
	if err != nil && err != io.EOF {
		return 0, err
	}
	if r := utf16.DecodeRune(first, second); r != utf8.RuneError {
		return r, nil
	}
	return 0, errHalfCharacter
}

func (u *utf16Reader) unit() (rune, error) {
	pair, err := u.from.Peek(2)
	if len(pair) == 1 && err == io.EOF {
		err = errHalfCharacter
	}
	if err != nil {
		return 0, err
	}
	unit := rune(u.order.Uint16(pair))
	_, err = u.from.Discard(2)
	return unit, err
}

// CheckUTF8 returns an error with the place of the first byte that is not UTF-8.
func CheckUTF8(text []byte) error {
	if utf8.Valid(text) {
		return nil
	}
	for at := 0; ; {
		r, n := utf8.DecodeRune(text[at:])
		if r == utf8.RuneError && n == 1 {
			return fmt.Errorf("the text is not valid UTF-8 %s: save it as UTF-8", place(text, at))
		}
		at += n
	}
}

// place says where text[at] is: by line and column, or by byte in a text of one line.
func place(text []byte, at int) string {
	if bytes.IndexByte(bytes.TrimRight(text, "\n"), '\n') < 0 {
		return fmt.Sprintf("at byte %d", at+1)
	}
	before := text[:at]
	line := before[bytes.LastIndexByte(before, '\n')+1:]
	return fmt.Sprintf("at line %d, column %d", bytes.Count(before, []byte("\n"))+1, utf8.RuneCount(line)+1)
}
