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

// intactEnd is where the last whole batch of a file ends, and whether the end of its last line is
// missing.
type intactEnd struct {
	offset int64
	needsNewline  bool
}

const (
	// headBytes of a line show its encoding and the event's id.
	headBytes = 4096
	// maxParsedBytes bounds the memory for the check of one line. Events can be longer.
	maxParsedBytes = 32 << 20
)

// eventLineStart is the start of a line as [CopyLines] writes it.
var eventLineStart = regexp.MustCompile(`^\{"id": ?-?\d+,`)

// checkPlain checks a file of lines: its first line and its end.
func checkPlain(file io.ReaderAt, size int64) (intactEnd, error) {
	head, err := readPart(file, 0, min(size, headBytes))
	switch {
	case err != nil:
		return intactEnd{}, err
	case input.IsUTF16(head):
		return intactEnd{}, errors.New("it exists already and is UTF-16: save it as UTF-8, or give another file")
	case bytes.HasPrefix(head, gzipMagic):
		return intactEnd{}, errors.New("it exists already and is compressed: end its name in .gz, or give another file")
	case size <= headBytes && len(input.Trim(head)) == 0:
		return intactEnd{offset: size}, nil
	}
	start, err := lastLineOffset(file, size)
	if err != nil {
		return intactEnd{}, err
	}
	if (start > 0 || size > maxParsedBytes) && !startsWithEvent(io.NewSectionReader(file, 0, size)) {
		return intactEnd{}, contentError("holds something else than events", 0)
	}
	return checkLastLine(file, start, size)
}

// checkLastLine checks the bytes after the last line break. Only the beginning of one event counts as
// half-written.
func checkLastLine(file io.ReaderAt, start, size int64) (intactEnd, error) {
	tail, err := readPart(file, start, min(size-start, maxParsedBytes))
	if err != nil {
		return intactEnd{}, err
	}
	tail = input.Trim(tail)
	values := json.NewDecoder(bytes.NewReader(tail))
	complete := values.Decode(&struct{}{}) == nil
	switch rest := tail[values.InputOffset():]; {
	case len(tail) == 0, complete && len(rest) == 0 && startsWithEvent(bytes.NewReader(tail)):
		return intactEnd{offset: size, needsNewline: start < size}, nil
	case complete && bytes.ContainsRune(rest, '\r'):
		return intactEnd{}, contentError("has lines that end in CR alone", start)
	case complete, !bytes.HasPrefix([]byte(`{"`), tail[:min(2, len(tail))]):
		return intactEnd{}, contentError("holds something else than events", start)
	}
	return intactEnd{offset: start}, nil
}

func readPart(file io.ReaderAt, start, length int64) ([]byte, error) {
	part := make([]byte, length)
	_, err := io.ReadFull(io.NewSectionReader(file, start, length), part)
	return part, withoutPath(err)
}

// startsWithEvent reports whether text begins with a copy of an event. It parses only a line that another
// program has rewritten: a payload can be too large or too deep for that.
func startsWithEvent(text io.Reader) bool {
	lines := bufio.NewReaderSize(io.LimitReader(text, maxParsedBytes), headBytes)
	head, _ := lines.Peek(headBytes) // a text can be shorter
	trimmed := input.Trim(head)
	if eventLineStart.Match(trimmed) {
		return true
	}
	_, _ = lines.Discard(bytes.Index(head, trimmed)) // the head is in the buffer
	var event struct{ ID *int64 }
	return json.NewDecoder(lines).Decode(&event) == nil && event.ID != nil
}

// lastLineOffset returns the position after the last line break.
func lastLineOffset(file io.ReaderAt, size int64) (int64, error) {
	block := make([]byte, 64<<10)
	for end := size; end > 0; {
		start := max(0, end-int64(len(block)))
		chunk := block[:end-start]
		if _, err := file.ReadAt(chunk, start); err != nil && !errors.Is(err, io.EOF) {
			return 0, withoutPath(err)
		}
		if i := bytes.LastIndexByte(chunk, '\n'); i >= 0 {
			return start + int64(i) + 1, nil
		}
		end = start
	}
	return 0, nil
}

// gzipComment marks the gzip members that hold events.
const gzipComment = "outbox"

// batchTrailer ends each batch: an empty gzip member. A file that ends in it is whole, which is known
// without unpacking the file.
var batchTrailer = func() []byte {
	var b bytes.Buffer
	zip := gzip.NewWriter(&b)
	zip.Comment = gzipComment + ": whole"
	_ = zip.Close() // to memory
	return b.Bytes()
}()

// checkGzip checks a gzip file: its end, and all of it if that is not a seal.
func checkGzip(file io.ReaderAt, size int64) (e intactEnd, err error) {
	end := make([]byte, len(batchTrailer))
	if _, err := file.ReadAt(end, max(0, size-int64(len(batchTrailer)))); err == nil && bytes.Equal(end, batchTrailer) || size == 0 {
		return intactEnd{offset: size}, nil
	}
	if _, err := file.ReadAt(end[:min(2, size)], 0); err != nil || !bytes.HasPrefix(gzipMagic, end[:min(2, size)]) {
		return e, contentError("is not compressed", 0)
	}
	counted := &countingReader{from: bufio.NewReader(io.NewSectionReader(file, 0, size))}
	var zip gzip.Reader
	for {
		err = zip.Reset(counted)
		if err != nil {
			break
		}
		zip.Multistream(false)
		isOurs := strings.HasPrefix(zip.Comment, gzipComment)
		if e.offset == 0 && !isOurs && !startsWithEvent(&zip) {
			return e, contentError("holds something else than events", 0)
		}
		_, err = io.Copy(io.Discard, &zip)
		if err != nil {
			if !isOurs && errors.Is(err, io.ErrUnexpectedEOF) {
				err = gzip.ErrChecksum // another program wrote it, so its end may matter
			}
			break
		}
		e.offset = counted.n
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return e, nil
	}
	return e, contentError("is damaged", e.offset)
}

// gzipMagic begins every gzip member.
var gzipMagic = []byte{0x1f, 0x8b}

// countingReader counts the bytes that gzip reads. Because it has ReadByte, gzip reads no further than it
// must.
type countingReader struct {
	from *bufio.Reader
	n    int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.from.Read(p)
	c.n += int64(n)
	return n, err
}

func (c *countingReader) ReadByte() (byte, error) {
	b, err := c.from.ReadByte()
	if err == nil {
		c.n++
	}
	return b, err
}
