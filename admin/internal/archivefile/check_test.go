package admin

import (
	"bytes"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/testrig/saved"
)

// No form counts as a half-written batch, which the next run would move aside.
func TestArchiveInEveryForm(t *testing.T) {
	t.Parallel()
	const event = `{"id": 1, "payload": {}}`
	forms := saved.Forms(event + "\n" + event + "\n")
	forms["only a mark"] = "\ufeff"
	forms["only a blank line"] = "\r\n"
	forms["one open line"] = "\ufeff" + event
	forms["sorted names"] = `{"attempts": 0, "id": 1}` + "\n"
	forms["deep"] = `{"id": 1, "payload": ` + strings.Repeat("[", 12000) + strings.Repeat("]", 12000) + "}\n"
	forms["other JSON"] = `{"name": "shop"}`
	for name, form := range forms {
		refusal := map[string]string{"CR": "CR alone", "other JSON": "something else"}[name]
		if strings.HasPrefix(name, "UTF-16") {
			refusal = "UTF-16"
		}
		end, err := checkPlain(strings.NewReader(form), int64(len(form)))
		if refusal == "" && (err != nil || end.offset != int64(len(form))) || refusal != "" && (err == nil || !strings.Contains(err.Error(), refusal)) {
			t.Errorf("%s: %+v of %d bytes, %v", name, end, len(form), err)
		}
	}
}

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
				t.Errorf("mended at %+v, and then %+v, %v", end, again, err)
			}
		}
	})
}
