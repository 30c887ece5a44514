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

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/archivefile"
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
	_, err = admin.Discard(t.Context(), db.Pool, fixture.WholeEvents(ids...), file.Copy, admin.Order{})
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
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatalf("line = %q (%v), want an event in JSON", line, err)
		}
		if line[len(line)-1] != '\n' {
			t.Fatalf("line = %q, want a final newline: the next batch is appended to it", line)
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
					ids = append(ids, fixture.AddEvent(t, db, 1, fixture.IsDead))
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
				t.Fatalf("the file has the events %v, want %v and %v: each batch is appended", got, first, second)
			}

			t.Run("recovers from truncation at any byte", func(t *testing.T) {
				for n := range twoBatches {
					if err := os.WriteFile(path, twoBatches[:n], 0o600); err != nil {
						t.Fatal(err)
					}
					file, err := admin.OpenFile(path)
					if err != nil {
						t.Fatalf("OpenFile of the first %d bytes returned %v, want no error: a crash can cut the file anywhere", n, err)
					}
					if err := file.Close(); err != nil {
						t.Fatal(err)
					}
					same, err := os.ReadFile(path)
					if err != nil {
						t.Fatal(err)
					}
					if !bytes.Equal(same, twoBatches[:n]) {
						t.Fatalf("content = %q, want %q: opening a file does not change it", same, twoBatches[:n])
					}
					// The remaining checks need the database, so run them for only a sample of the
					// lengths.
					if n%(len(twoBatches)/60) != 0 && n != len(oneBatch) {
						continue
					}
					id := addDead(1)
					if err := discardToFile(t, db, path, id...); err != nil {
						t.Fatalf("appending to the first %d bytes returned %v, want no error: a torn end is moved away", n, err)
					}
					got := idsInFile(t, path)
					if n >= len(oneBatch) && !slices.Equal(got[:len(first)], first) {
						t.Fatalf("cut at byte %d: events = %v, want %v first: that batch was complete", n, got, first)
					}
					if got[len(got)-1] != id[0] {
						t.Fatalf("cut at byte %d: events = %v, want %d last: it was appended afterwards", n, got, id[0])
					}
					torn, err := os.ReadFile(path + ".torn")
					if int64(len(torn)) != file.Torn() {
						t.Fatalf("cut at byte %d: the .torn file has %d bytes (%v), want the %d that Torn reports",
							n, len(torn), err, file.Torn())
					}
					if !bytes.HasSuffix(twoBatches[:n], torn) {
						t.Fatalf("cut at byte %d: the .torn file has %q, want the end of %q", n, torn, twoBatches[:n])
					}
					if exists := !errors.Is(err, fs.ErrNotExist); exists != (file.Torn() != 0) {
						t.Fatalf("cut at byte %d: the .torn file exists = %t, want %t: %d bytes are torn", n, exists, !exists, file.Torn())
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
				_, err = admin.Discard(t.Context(), db.Pool, fixture.WholeEvents(ids...), func(ctx context.Context, tx pgx.Tx, ids []int64) error {
					return file.Copy(ctx, tx, append(ids, 4711_4711))
				}, admin.Order{})
				if err == nil {
					t.Error("Discard succeeded, want an error: one event of the copy does not exist")
				}
				if err := file.Close(); err != nil {
					t.Fatal(err)
				}
				if after := idsInFile(t, path); !slices.Equal(before, after) {
					t.Errorf("the file has the events %v, want %v: a failed batch is removed", after, before)
				}
				if err := discardToFile(t, db, path, ids...); err != nil {
					t.Fatal(err)
				}
				if after := idsInFile(t, path); len(after) != len(before)+60 {
					t.Errorf("the file has %d events, want %d: the repeated batch is written once", len(after), len(before)+60)
				}
			})

			t.Run("allows only one writer", func(t *testing.T) {
				file, err := admin.OpenFile(path)
				if err != nil {
					t.Fatal(err)
				}
				if err := archivefile.Check(path); err != nil {
					t.Errorf("CheckFile of an open file returned %v, want no error: it is not a writer", err)
				}
				_, err = admin.OpenFile(path)
				if want := "another process is writing events to it"; !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("the second OpenFile returned %v, want an error with %q", err, want)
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
			id := fixture.AddEvent(t, db, 1, fixture.IsDead)
			if err := take(path); err != nil {
				t.Fatal(err)
			}
			n, err := admin.Discard(t.Context(), db.Pool, fixture.WholeEvents(id), file.Copy, admin.Order{})
			if n != 0 {
				t.Errorf("%s: discarded %d events, want 0: their copy is not at its path", name, n)
			}
			if want := "moved or removed"; !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: Discard returned %v, want an error with %q", name, err, want)
			}
			if err := file.Close(); err != nil {
				t.Errorf("%s: Close returned %v, want no error", name, err)
			}
		}
	})

	t.Run("CheckFile does not create a missing file", func(t *testing.T) {
		t.Parallel()
		directory := t.TempDir()
		if err := archivefile.Check(filepath.Join(directory, "new.ndjson")); err != nil {
			t.Errorf("CheckFile returned %v, want no error: the file can be created", err)
		}
		left, err := os.ReadDir(directory)
		if err != nil {
			t.Fatal(err)
		}
		if len(left) > 0 {
			t.Errorf("the directory has %v, want it to stay empty", left)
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
				t.Errorf("%s exists = %t (error: %v), want %t", path, err == nil, err, want)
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
				t.Errorf("OpenFile accepts %s, want an error: it is not an intact file of events", name)
			}
			if err := archivefile.Check(path); err == nil {
				t.Errorf("CheckFile accepts %s, want an error: it is not an intact file of events", name)
			}
			after, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if string(after) != text {
				t.Errorf("%s contains %q, want %q: a rejected file stays unchanged", name, after, text)
			}
		}
		for _, path := range []string{t.TempDir(), os.DevNull, filepath.Join(t.TempDir(), "no", "such")} {
			if _, err := admin.OpenFile(path); err == nil {
				t.Errorf("OpenFile accepts %s, want an error: no regular file can be written there", path)
			}
			if err := archivefile.Check(path); err == nil {
				t.Errorf("CheckFile accepts %s, want an error: no regular file can be written there", path)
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
		id := fixture.AddEvent(t, db, 1, fixture.IsDead)
		if err := discardToFile(t, db, path, id); err != nil {
			t.Fatal(err)
		}
		if got := idsInFile(t, path); !slices.Equal(got, []int64{1, id}) {
			t.Errorf("the file has the events %v, want [1 %d]: the other program's event stays readable", got, id)
		}
	})
}

// The pooler runs consecutive transactions on different sessions, so a prepared statement is lost.
func TestCopyTableBehindATransactionPooler(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	id := fixture.Publish(t, db, "Placed", uuid.New())
	conn := db.At(db.Pooled(t)).Connect(t)
	save := admin.CopyTable(admin.Discarded)
	for range 3 {
		err := pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error { return save(t.Context(), tx, []int64{id}) })
		if err != nil {
			t.Fatal(err)
		}
	}
}
