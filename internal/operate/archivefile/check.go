package archivefile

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

// intactEnd describes where the intact data of a file ends. Anything after it is a torn tail, left
// by an interrupted write.
type intactEnd struct {
	offset       int64 // the length of the intact data, in bytes
	needsNewline bool  // the last line is complete except for its newline
}

const (
	// headBytes is how much of a line is read to recognise the event's id.
	headBytes = 4096
	// maxParsedBytes bounds the memory for checking one line. Events can be longer than this.
	maxParsedBytes = 32 << 20
)

// eventLineStart matches the start of a line as admin.CopyLines writes it.
var eventLineStart = regexp.MustCompile(`^\{"id": ?-?\d+,`)

// checkPlain validates an uncompressed file, and returns where its intact data ends. It reads only
// the first line and the last.
func checkPlain(file io.ReaderAt, size int64) (intactEnd, error) {
	head, err := readPart(file, 0, min(size, headBytes))
	switch {
	case err != nil:
		return intactEnd{}, err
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
		return intactEnd{}, notEventsError(head, 0)
	}
	return checkLastLine(file, start, size)
}

// checkLastLine checks the bytes from start, which follows the last newline, to the end of the
// file. They count as a torn tail only if they look like the beginning of a single event. Other
// content is rejected, so that unrelated data is never cut off.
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
		return intactEnd{}, notEventsError(tail, start)
	}
	return intactEnd{offset: start}, nil
}

// notEventsError returns the error for content at offset that is not an event.
func notEventsError(content []byte, offset int64) error {
	if bytes.IndexByte(content, 0) >= 0 {
		return errors.New("it exists already and has NUL bytes, as in UTF-16: save it as UTF-8, or give another file")
	}
	return contentError("contains something other than events", offset)
}

func readPart(file io.ReaderAt, start, length int64) ([]byte, error) {
	part := make([]byte, length)
	_, err := io.ReadFull(io.NewSectionReader(file, start, length), part)
	return part, withoutPath(err)
}

// startsWithEvent reports whether text begins with the JSON of an event. A payload can be too large
// or too deeply nested to parse. So the line is parsed only if it does not match eventLineStart, as
// when another program has reformatted it.
func startsWithEvent(text io.Reader) bool {
	lines := bufio.NewReaderSize(io.LimitReader(text, maxParsedBytes), headBytes)
	head, _ := lines.Peek(headBytes) // A shorter text is fine.
	trimmed := input.Trim(head)
	if eventLineStart.Match(trimmed) {
		return true
	}
	_, _ = lines.Discard(bytes.Index(head, trimmed)) // This cannot fail, because head is buffered.
	var event struct{ ID *int64 }
	return json.NewDecoder(lines).Decode(&event) == nil && event.ID != nil
}

// lastLineOffset returns the offset after the last newline, or 0 if there is none.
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

// gzipComment is the header comment that identifies the gzip members written by this package. A
// gzip file is a sequence of such independently compressed members.
const gzipComment = "outbox"

// batchTrailer is an empty gzip member that follows each batch. A file that ends with it is known
// to be intact without decompressing it.
var batchTrailer = func() []byte {
	var b bytes.Buffer
	zip := gzip.NewWriter(&b)
	zip.Comment = gzipComment + ": whole"
	_ = zip.Close() // Writing to memory cannot fail.
	return b.Bytes()
}()

// checkGzip validates a compressed file, and returns where its intact data ends. Unless the file
// ends with batchTrailer, it decompresses every member.
func checkGzip(file io.ReaderAt, size int64) (e intactEnd, err error) {
	end := make([]byte, len(batchTrailer))
	_, err = file.ReadAt(end, max(0, size-int64(len(batchTrailer))))
	if size == 0 || err == nil && bytes.Equal(end, batchTrailer) {
		return intactEnd{offset: size}, nil
	}
	head := end[:min(2, size)]
	if _, err := file.ReadAt(head, 0); err != nil || !bytes.HasPrefix(gzipMagic, head) {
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
			return e, contentError("contains something other than events", 0)
		}
		_, err = io.Copy(io.Discard, &zip)
		if err != nil {
			if !isOurs && errors.Is(err, io.ErrUnexpectedEOF) {
				// Another program wrote this truncated member, and its data may matter. Report
				// damage instead of treating it as a torn tail.
				err = gzip.ErrChecksum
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

// countingReader counts the bytes that gzip consumes. It implements io.ByteReader, which keeps gzip
// from reading ahead, so the count is the exact end of a member.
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
