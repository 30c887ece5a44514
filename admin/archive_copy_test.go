package admin_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// discardToFile opens the file at path, discards the given dead letters into it, and closes it.
func discardToFile(t *testing.T, db *pgtest.DB, path string, ids ...int64) error {
	t.Helper()
	file, err := admin.OpenFile(path)
	if err != nil {
		return err
	}
	defer func() {
		if err := file.Close(); err != nil {
			t.Error(err)
		}
	}()
	_, err = admin.Discard(t.Context(), db.Pool, wholeEvents(ids...), file.Copy, admin.Order{})
	return err
}

// idsInFile returns the ids of the events in an archive file. It fails the test if any part of the
// file is unreadable.
func idsInFile(t *testing.T, path string) (ids []int64) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if strings.HasSuffix(path, ".gz") && len(text) > 0 {
		zip, err := gzip.NewReader(bytes.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		text, err = io.ReadAll(zip)
		if err != nil {
			t.Fatal(err)
		}
	}
	for line := range bytes.Lines(text) {
		var e struct{ ID int64 }
		if err := json.Unmarshal(line, &e); err != nil || line[len(line)-1] != '\n' {
			t.Fatalf("%q: %v", line, err)
		}
		ids = append(ids, e.ID)
	}
	return ids
}

func TestFile(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"kept.ndjson", "kept.ndjson.gz"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			addDead := func(n int) (ids []int64) {
				for range n {
					ids = append(ids, addEvent(t, db, 1, isDead))
				}
				return ids
			}
			path := filepath.Join(t.TempDir(), name)

			first := addDead(3)
			second := addDead(2)
			if err := discardToFile(t, db, path, first...); err != nil {
				t.Fatal(err)
			}
			oneBatch, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if err := discardToFile(t, db, path, second...); err != nil {
				t.Fatal(err)
			}
			twoBatches, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if got := idsInFile(t, path); !slices.Equal(got, append(first, second...)) {
				t.Fatalf("kept %v", got)
			}

			t.Run("recovers from truncation at any byte", func(t *testing.T) {
				for n := range twoBatches {
					if err := os.WriteFile(path, twoBatches[:n], 0o600); err != nil {
						t.Fatal(err)
					}
					file, err := admin.OpenFile(path)
					if err != nil {
						t.Fatalf("the first %d bytes: %v", n, err)
					}
					if err := file.Close(); err != nil {
						t.Fatal(err)
					}
					if same, err := os.ReadFile(path); err != nil || !bytes.Equal(same, twoBatches[:n]) {
						t.Fatalf("opening the first %d bytes has changed them: %v", n, err)
					}
					// The remaining checks need the database, so run them for only a sample of the
					// lengths.
					if n%(len(twoBatches)/60) != 0 && n != len(oneBatch) {
						continue
					}
					id := addDead(1)
					if err := discardToFile(t, db, path, id...); err != nil {
						t.Fatalf("the first %d bytes: %v", n, err)
					}
					got := idsInFile(t, path)
					if n >= len(oneBatch) && !slices.Equal(got[:len(first)], first) || got[len(got)-1] != id[0] {
						t.Fatalf("of the first %d bytes and %v, %v is left", n, id, got)
					}
					torn, err := os.ReadFile(path + ".torn")
					if int64(len(torn)) != file.Torn() || !bytes.HasSuffix(twoBatches[:n], torn) ||
						errors.Is(err, fs.ErrNotExist) != (file.Torn() == 0) {
						t.Fatalf("of the first %d bytes %d are torn, and %d moved: %v", n, file.Torn(), len(torn), err)
					}
					if err := os.Remove(path + ".torn"); err != nil && !errors.Is(err, fs.ErrNotExist) {
						t.Fatal(err)
					}
				}
				if err := os.WriteFile(path, twoBatches, 0o600); err != nil {
					t.Fatal(err)
				}
			})

			t.Run("a batch that fails leaves nothing behind", func(t *testing.T) {
				before := idsInFile(t, path)
				ids := addDead(60) // More events than one query reads.
				file, err := admin.OpenFile(path)
				if err != nil {
					t.Fatal(err)
				}
				_, err = admin.Discard(t.Context(), db.Pool, wholeEvents(ids...), func(ctx context.Context, tx pgx.Tx, ids []int64) error {
					return file.Copy(ctx, tx, append(ids, 4711_4711))
				}, admin.Order{})
				if err == nil {
					t.Error("an event that does not exist was kept")
				}
				if err := file.Close(); err != nil {
					t.Fatal(err)
				}
				if after := idsInFile(t, path); !slices.Equal(before, after) {
					t.Errorf("%v, was %v", after, before)
				}
				if err := discardToFile(t, db, path, ids...); err != nil {
					t.Fatal(err)
				}
				if after := idsInFile(t, path); len(after) != len(before)+60 {
					t.Errorf("%d, were %d", len(after), len(before))
				}
			})

			t.Run("allows only one writer", func(t *testing.T) {
				file, err := admin.OpenFile(path)
				if err != nil {
					t.Fatal(err)
				}
				if err := admin.CheckFile(path); err != nil {
					t.Errorf("CheckFile on an open file: %v", err)
				}
				other, err := admin.OpenFile(path)
				if err == nil || !strings.Contains(err.Error(), "another process is writing events to it") {
					t.Errorf("%v, %v", other, err)
				}
				if err := file.Close(); err != nil {
					t.Fatal(err)
				}
			})
		})
	}

	t.Run("fails if the open file is moved or removed", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		for name, take := range map[string]func(path string) error{
			"moved.ndjson":   func(path string) error { return os.Rename(path, path+".1") },
			"removed.ndjson": os.Remove,
		} {
			path := filepath.Join(t.TempDir(), name)
			file, err := admin.OpenFile(path)
			if err != nil {
				t.Fatal(err)
			}
			id := addEvent(t, db, 1, isDead)
			if err := take(path); err != nil {
				t.Fatal(err)
			}
			n, err := admin.Discard(t.Context(), db.Pool, wholeEvents(id), file.Copy, admin.Order{})
			if n != 0 || err == nil || !strings.Contains(err.Error(), "moved or removed") {
				t.Errorf("%s: %d, %v", name, n, err)
			}
			if err := file.Close(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})

	t.Run("CheckFile does not create a missing file", func(t *testing.T) {
		t.Parallel()
		directory := t.TempDir()
		if err := admin.CheckFile(filepath.Join(directory, "new.ndjson")); err != nil {
			t.Error(err)
		}
		if left, err := os.ReadDir(directory); err != nil || len(left) > 0 {
			t.Errorf("%v, %v", left, err)
		}
	})

	t.Run("Close removes an empty file only if OpenFile created it", func(t *testing.T) {
		t.Parallel()
		created := filepath.Join(t.TempDir(), "made.ndjson")
		existing := filepath.Join(t.TempDir(), "there.ndjson")
		if err := os.WriteFile(existing, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		for path, want := range map[string]bool{created: false, existing: true} {
			file, err := admin.OpenFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if err := file.Close(); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(path); (err == nil) != want {
				t.Errorf("%s: %v", path, err)
			}
		}
	})

	t.Run("rejects a file with other content and leaves it unchanged", func(t *testing.T) {
		t.Parallel()
		zipped := func(text string) string {
			var b bytes.Buffer
			zip := gzip.NewWriter(&b)
			fmt.Fprint(zip, text)
			if err := zip.Close(); err != nil {
				t.Fatal(err)
			}
			return b.String()
		}
		event := `{"id": 1, "payload": {}}` + "\n"
		long := zipped(strings.Repeat(event, 1000))
		for name, text := range map[string]string{
			"text.ndjson":         "dear diary",
			"lines.ndjson":        "dear diary\n",
			"array.ndjson":        "[\n{\"id\": 1}\n]\n",
			"others.ndjson":       "{\"name\": 1}\n",
			"end.ndjson":          event + "dear diary",
			"zipped.ndjson":       long,
			"plain.ndjson.gz":     event,
			"short.gz":            "x",
			"text.gz":             zipped("dear diary"),
			"empty.gz":            zipped(""),
			"torn.gz":             long[:len(long)-3], // truncated, and written by another program
			"damaged.gz":          long[:20] + "\xff\xff\xff\xff" + long[24:],
			"something behind.gz": long + "dear diary",
		} {
			path := filepath.Join(t.TempDir(), name)
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if _, err := admin.OpenFile(path); err == nil {
				t.Errorf("%s: no error", name)
			}
			if err := admin.CheckFile(path); err == nil {
				t.Errorf("%s: no error when it is checked", name)
			}
			if after, err := os.ReadFile(path); err != nil || string(after) != text {
				t.Errorf("%s was changed: %v", name, err)
			}
		}
		for _, path := range []string{t.TempDir(), os.DevNull, filepath.Join(t.TempDir(), "no", "such")} {
			if _, err := admin.OpenFile(path); err == nil {
				t.Errorf("%s: no error", path)
			}
			if err := admin.CheckFile(path); err == nil {
				t.Errorf("%s: no error when it is checked", path)
			}
		}
	})

	t.Run("appends to a file that another program compressed", func(t *testing.T) {
		t.Parallel()
		path := filepath.Join(t.TempDir(), "kept.gz")
		var b bytes.Buffer
		zip := gzip.NewWriter(&b)
		fmt.Fprintln(zip, `{"id": 1, "payload": {}}`)
		if err := zip.Close(); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, b.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		db := pgtest.Database(t)
		id := addEvent(t, db, 1, isDead)
		if err := discardToFile(t, db, path, id); err != nil {
			t.Fatal(err)
		}
		if got := idsInFile(t, path); !slices.Equal(got, []int64{1, id}) {
			t.Errorf("%v", got)
		}
	})
}
