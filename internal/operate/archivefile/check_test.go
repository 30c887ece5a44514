package archivefile

import (
	"bytes"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

// An editor may save an archive with another encoding or other line endings. Each such file must be
// accepted in full or rejected. No part of it may be mistaken for a torn tail (the remains of an
// interrupted write), which the next run would cut off.
func TestArchiveInEveryForm(t *testing.T) {
	t.Parallel()
	const event = `{"id": 1, "payload": {}}`
	forms := saved.Forms(event + "\n" + event + "\n")
	forms["only a byte order mark"] = "\ufeff"
	forms["only a blank line"] = "\r\n"
	forms["one line without a newline"] = "\ufeff" + event
	forms["sorted names"] = `{"attempts": 0, "id": 1}` + "\n"
	forms["deep"] = `{"id": 1, "payload": ` + strings.Repeat("[", 12000) + strings.Repeat("]", 12000) + "}\n"
	forms["other JSON"] = `{"name": "shop"}`
	for name, form := range saved.UnreadableForms(event + "\n") {
		if strings.HasPrefix(name, "UTF-") {
			forms[name] = form.Content
		}
	}
	forms["UTF-16 without a newline"] = saved.UnreadableForms(event)["UTF-16LE without a mark"].Content
	for name, form := range forms {
		wantErr := map[string]string{"CR": "CR alone", "other JSON": "something other"}[name]
		if strings.HasPrefix(name, "UTF-") {
			wantErr = "UTF-16"
		}
		end, err := checkPlain(strings.NewReader(form), int64(len(form)))
		ok := err == nil && end.offset == int64(len(form))
		if wantErr != "" {
			ok = err != nil && strings.Contains(err.Error(), wantErr)
		}
		if !ok {
			t.Errorf("%s: %+v of %d bytes, %v", name, end, len(form), err)
		}
	}
}

// A power failure can leave NUL bytes at the end of a file. They are no sign of another encoding.
func TestTornTailWithNULBytes(t *testing.T) {
	t.Parallel()
	const whole = `{"id": 1}` + "\n"
	file := strings.NewReader(whole + `{"id": 2, "pay` + "\x00\x00\x00")
	if end, err := checkPlain(file, file.Size()); err != nil || end.offset != int64(len(whole)) {
		t.Errorf("got %+v, %v, want the end of the first line", end, err)
	}
}

// A torn tail never contains a complete line, and a gzip file is intact once its torn tail is cut
// off.
func FuzzArchiveEnd(f *testing.F) {
	f.Add([]byte("{\"id\": 1}\n{\"id\": 2, \"pay"))
	f.Add(append(bytes.Clone(batchTrailer), batchTrailer[:12]...))
	f.Fuzz(func(t *testing.T, content []byte) {
		file := bytes.NewReader(content)
		if end, err := checkPlain(file, file.Size()); err == nil && bytes.ContainsRune(content[end.offset:], '\n') {
			t.Errorf("a whole line after byte %d would be moved aside", end.offset)
		}
		if end, err := checkGzip(file, file.Size()); err == nil {
			if again, err := checkGzip(bytes.NewReader(content[:end.offset]), end.offset); err != nil || again != end {
				t.Errorf("repaired at %+v, and then %+v, %v", end, again, err)
			}
		}
	})
}
