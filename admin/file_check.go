package admin

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/input"
)

// extent is where the last whole batch of a file ends, and whether the end of its last line is
// missing.
type extent struct {
	whole int64
	open  bool
}

const (
	// headBytes of a line show its encoding and the event's id.
	headBytes = 4096
	// parsedBytes bounds the memory for the check of one line. Events can be longer.
	parsedBytes = 32 << 20
)

// ownStart is the start of a line as [CopyLines] writes it.
var ownStart = regexp.MustCompile(`^\{"id": ?-?\d+,`)

// wholeLines checks a file of lines: its first line and its end.
func wholeLines(file io.ReaderAt, size int64) (extent, error) {
	head, err := readPart(file, 0, min(size, headBytes))
	switch {
	case err != nil:
		return extent{}, err
	case input.IsUTF16(head):
		return extent{}, errors.New("it exists already and is UTF-16: save it as UTF-8, or give another file")
	case bytes.HasPrefix(head, magic):
		return extent{}, errors.New("it exists already and is compressed: end its name in .gz, or give another file")
	case size <= headBytes && len(input.Trim(head)) == 0:
		return extent{whole: size}, nil
	}
	start, err := lastLine(file, size)
	if err != nil {
		return extent{}, err
	}
	if (start > 0 || size > parsedBytes) && !isEvent(io.NewSectionReader(file, 0, size)) {
		return extent{}, errForeign("holds something else than events", 0)
	}
	return wholeEnd(file, start, size)
}

// wholeEnd checks the bytes after the last line break. Only the beginning of one event counts as
// half-written.
func wholeEnd(file io.ReaderAt, start, size int64) (extent, error) {
	tail, err := readPart(file, start, min(size-start, parsedBytes))
	if err != nil {
		return extent{}, err
	}
	tail = input.Trim(tail)
	values := json.NewDecoder(bytes.NewReader(tail))
	complete := values.Decode(&struct{}{}) == nil
	switch rest := tail[values.InputOffset():]; {
	case len(tail) == 0, complete && len(rest) == 0 && isEvent(bytes.NewReader(tail)):
		return extent{whole: size, open: start < size}, nil
	case complete && bytes.ContainsRune(rest, '\r'):
		return extent{}, errForeign("has lines that end in CR alone", start)
	case complete, !bytes.HasPrefix([]byte(`{"`), tail[:min(2, len(tail))]):
		return extent{}, errForeign("holds something else than events", start)
	}
	return extent{whole: start}, nil
}

func readPart(file io.ReaderAt, start, length int64) ([]byte, error) {
	part := make([]byte, length)
	_, err := io.ReadFull(io.NewSectionReader(file, start, length), part)
	return part, cause(err)
}

// isEvent reports whether text begins with a copy of an event. It parses only a line that another
// program has rewritten: a payload can be too large or too deep for that.
func isEvent(text io.Reader) bool {
	lines := bufio.NewReaderSize(io.LimitReader(text, parsedBytes), headBytes)
	head, _ := lines.Peek(headBytes) // a text can be shorter
	trimmed := input.Trim(head)
	if ownStart.Match(trimmed) {
		return true
	}
	_, _ = lines.Discard(bytes.Index(head, trimmed)) // the head is in the buffer
	var event struct{ ID *int64 }
	return json.NewDecoder(lines).Decode(&event) == nil && event.ID != nil
}

// lastLine returns the position after the last line break.
func lastLine(file io.ReaderAt, size int64) (int64, error) {
	block := make([]byte, 64<<10)
	for end := size; end > 0; {
		start := max(0, end-int64(len(block)))
		some := block[:end-start]
		if _, err := file.ReadAt(some, start); err != nil && !errors.Is(err, io.EOF) {
			return 0, cause(err)
		}
		if i := bytes.LastIndexByte(some, '\n'); i >= 0 {
			return start + int64(i) + 1, nil
		}
		end = start
	}
	return 0, nil
}

// ours marks the gzip members that hold events.
const ours = "outbox"

// seal ends each batch: an empty gzip member. A file that ends in it is whole, which is known
// without unpacking the file.
var seal = func() []byte {
	var b bytes.Buffer
	zip := gzip.NewWriter(&b)
	zip.Comment = ours + ": whole"
	_ = zip.Close() // to memory
	return b.Bytes()
}()

// wholeMembers checks a gzip file: its end, and all of it if that is not a seal.
func wholeMembers(file io.ReaderAt, size int64) (e extent, err error) {
	end := make([]byte, len(seal))
	if _, err := file.ReadAt(end, max(0, size-int64(len(seal)))); err == nil && bytes.Equal(end, seal) || size == 0 {
		return extent{whole: size}, nil
	}
	if _, err := file.ReadAt(end[:min(2, size)], 0); err != nil || !bytes.HasPrefix(magic, end[:min(2, size)]) {
		return e, errForeign("is not compressed", 0)
	}
	read := &counter{from: bufio.NewReader(io.NewSectionReader(file, 0, size))}
	var zip gzip.Reader
	for {
		err = zip.Reset(read)
		if err != nil {
			break
		}
		zip.Multistream(false)
		mine := strings.HasPrefix(zip.Comment, ours)
		if e.whole == 0 && !mine && !isEvent(&zip) {
			return e, errForeign("holds something else than events", 0)
		}
		_, err = io.Copy(io.Discard, &zip)
		if err != nil {
			if !mine && errors.Is(err, io.ErrUnexpectedEOF) {
				err = gzip.ErrChecksum // another program wrote it, so its end may matter
			}
			break
		}
		e.whole = read.n
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return e, nil
	}
	return e, errForeign("is damaged", e.whole)
}

// magic begins every gzip member.
var magic = []byte{0x1f, 0x8b}

// counter counts the bytes that gzip reads. Because it has ReadByte, gzip reads no further than it
// must.
type counter struct {
	from *bufio.Reader
	n    int64
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.from.Read(p)
	c.n += int64(n)
	return n, err
}

func (c *counter) ReadByte() (byte, error) {
	b, err := c.from.ReadByte()
	if err == nil {
		c.n++
	}
	return b, err
}
