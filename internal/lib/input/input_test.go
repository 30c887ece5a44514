package input

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

func TestEveryFormGivesTheSameText(t *testing.T) {
	const want = "{\"é\": \"😀\ufffd}\\\"{\"}\n[2]"
	for name, form := range saved.Forms(want + "\n") {
		if got, err := ReadSetting(saved.File(t, form)); string(got) != want || err != nil {
			t.Errorf("%s: ReadSetting = %q, %v", name, got, err)
		}
		if name == "CR" {
			continue // A line of JSON ends only at LF.
		}
		var lines []string
		for line, err := range JSONLines(strings.NewReader(form), 100) {
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
			lines = append(lines, string(line.Text))
		}
		if len(lines) != 2 || strings.Join(lines, "\n") != want {
			t.Errorf("%s: JSONLines = %q", name, lines)
		}
	}
}

// The padding moves the fault across the ends of the decoder's buffers.
func TestUnreadableFormsAreRefused(t *testing.T) {
	for _, padding := range []int{0, 1, 2037, 2038, 2039, 2040, 4090, 70_000} {
		for name, form := range saved.UnreadableForms("[\"\ufffd😀" + strings.Repeat("a", padding) + "\"]\n") {
			if text, err := Read(strings.NewReader(form.Content), MaxSetting); !form.IsRefusedBy(err) || text != nil {
				t.Errorf("%s, padding %d: Read = %.20q, %v", name, padding, text, err)
			}
			var last error
			for _, err := range JSONLines(strings.NewReader(form.Content), MaxSetting) {
				last = err
			}
			if !form.IsRefusedBy(last) {
				t.Errorf("%s, padding %d: JSONLines ends with %v", name, padding, last)
			}
		}
	}
}

// Decode either refuses a text, or returns one that gives the same bytes when it is encoded again.
// The test tries all short sequences of the bytes that have a meaning to the decoder.
func TestDecodeNeverReplaces(t *testing.T) {
	var extend func(text string, more int)
	extend = func(text string, more int) {
		checkLossless(t, text)
		if more == 0 {
			return
		}
		for _, c := range []string{"a", "\x00", "\xd8", "\xdc", "\xfd", "\xfe", "\xff"} {
			extend(text+c, more-1)
		}
	}
	for _, mark := range []string{"", "\ufeff", "\xff\xfe", "\xfe\xff"} {
		extend(mark, 5)
	}
}

func checkLossless(t *testing.T, text string) {
	t.Helper()
	decoded, err := Decode([]byte(text))
	marked := "\ufeff" + string(decoded)
	forms := []string{string(decoded), marked, saved.UTF16(marked, binary.LittleEndian), saved.UTF16(marked, binary.BigEndian)}
	if err == nil && !slices.Contains(forms, text) {
		t.Errorf("Decode has changed %q to %q", text, decoded)
	}
}

func TestALongLineIsWhole(t *testing.T) {
	want := strings.Repeat("é😀\ufffd", 100_000)
	for name, form := range saved.Forms(want + "\n") {
		var got []string
		for line, err := range JSONLines(strings.NewReader(form), len(want)+10) {
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
			got = append(got, string(line.Text))
		}
		if !slices.Equal(got, []string{want}) {
			t.Errorf("%s: got %.20q", name, got)
		}
	}
}

// numbered formats the lines and errors that JSONLines yields as one string.
func numbered(r io.Reader) (all string) {
	for line, err := range JSONLines(r, 20) {
		if err != nil {
			return all + err.Error()
		}
		all += fmt.Sprintf("%d=%s ", line.Number, line.Text)
	}
	return all
}

func TestLineNumbers(t *testing.T) {
	for text, want := range map[string]string{
		"a\r\n\r\nb":                    "1=a 3=b ",
		"a\r\rb\r":                      "1=a\r\rb ",
		"a\r\r\nb\rc\nd":                "1=a 2=b\rc 3=d ",
		"a\r\n12345678901234567890\r\n": "1=a 2=12345678901234567890 ",
		"[{}\r]\nb":                     "1=[{}\r] 2=b ",
		"\ufeffa\n\ufeffb":              "1=a 2=b ",
		"a\n12345678901234567890":       "1=a 2=12345678901234567890 ",
		"a\n123456789012345678901":      "1=a line 2: is longer than the limit of 20 bytes",
		"\xff\xfea\x00\n\x00b":          "1=a line 2: " + errHalfCharacter.Error(),
	} {
		if got := numbered(strings.NewReader(text)); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestALineDoesNotWaitForTheNext(t *testing.T) {
	for _, text := range []string{"[12]\n", "[12]\r\n", saved.UTF16("\ufeff[12]\n", binary.LittleEndian)} {
		pipe := readerFunc(func([]byte) (int, error) { t.Errorf("%q: read beyond the line", text); return 0, io.EOF })
		for range JSONLines(io.MultiReader(strings.NewReader(text), pipe), 20) {
			break
		}
	}
}

func TestRefusalsHaveCauseAndPlace(t *testing.T) {
	for text, want := range map[string]string{
		"\xff\xfe\x00\x00":              "UTF-32",
		"\x1f\x8b\x08\x00":              "gzip",
		"\xff\xfea\x00\x00\xd8b\x00":    "at byte 2: the text is UTF-16 and has half",
		"\xfe\xff\xd8\x00":              "half of a character",
		"\ufeff\"\xe9\"":                "not valid UTF-8 at byte 2",
		"[\r\"é\xe9\"]":                 "not valid UTF-8 at line 2, column 3",
		"[1,\r\n2,x]":                   "at line 2, column 3: invalid character looking for beginning of value",
		"[1,\n“a”]":                     "at line 2, column 1: invalid character",
		strings.Repeat("[", 2*MaxDepth): "at byte 10001: the JSON is nested deeper",
	} {
		read, err := Read(strings.NewReader(text), MaxSetting)
		if err == nil {
			err = CheckJSON(read)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.30q: got %v, want %q", text, err, want)
		}
	}
	endless := readerFunc(func(p []byte) (int, error) { return len(p), nil })
	if _, err := Read(endless, 1<<20); err == nil || !strings.Contains(err.Error(), "limit of 1 MiB") {
		t.Errorf("an endless file: %v", err)
	}
}

func FuzzInput(f *testing.F) {
	for _, form := range saved.Forms("{\"a\":\"😀\"}\n[\xe9]\n") {
		f.Add([]byte(form))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		whole := numbered(bytes.NewReader(text))
		slow := numbered(iotest.OneByteReader(bytes.NewReader(text)))
		if whole != slow {
			t.Errorf("at once %q, byte by byte %q", whole, slow)
		}
		if err := CheckJSON(text); (err == nil) != (json.Valid(text) && utf8.Valid(text)) {
			t.Errorf("CheckJSON = %v", err)
		}
		checkLossless(t, string(text))
	})
}
