package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"
)

// released is a workspace of two modules. The nested one does not require its sibling.
const released = `
-- go.work --
go 1.26.0
use .
use ./metrics
-- go.mod --
module ` + module + `
go 1.26.0
-- outbox.go --
package outbox
import "` + module + `/internal/row"
const Attempts, Jitter, Comma = 10, 0.1, ','
type Event = row.Event
type Health struct{ Running bool; reason string }
type Worker struct{ counts; stop func() }
type counts struct{ Calls int }
type Handler interface{ Handle(*Event) error }
type key interface{ ~int | ~string }
type Definition[T key] struct{ Zero T }
func (Definition[T]) Check(T) {}
func Define[T key]() (d Definition[T]) { return }
func Publish(id int64) {}
-- internal/row/row.go --
package row
type Event struct{ Payload []byte }
func Insert() {}
-- internal/label/label.go --
package label
type Set struct{ Limit int }
func New() Set { return Set{} }
func Clean(text string) {}
func Unused() {}
func ForProgram() {}
-- db/eventsdb/db.go --
package eventsdb
func Fetch() {}
-- examples/shop/tasks/tasks.go --
package tasks
func Enqueue() {}
-- migrations/migrations.go --
package migrations
const Latest = 15
-- metrics/go.mod --
module ` + module + `/metrics
go 1.26.0
-- metrics/metrics.go --
package metrics
import "` + module + `"
func Observe(outbox.Health) {}
-- metrics/labels.go --
package metrics
import "` + module + `/internal/label"
func init() { label.Clean(""); _ = label.New().Limit }
-- metrics/cmd/main.go --
package main
import "` + module + `/internal/label"
func main() { label.ForProgram() }
`

// unpack writes a workspace and its baseline into a new folder.
func unpack(t *testing.T, tree string, baseline []byte) (workFile, baselineFile string) {
	t.Helper()
	folder := t.TempDir()
	files, err := txtar.FS(txtar.Parse([]byte(tree)))
	if err == nil {
		err = os.CopyFS(folder, files)
	}
	baselineFile = filepath.Join(folder, "api.txt")
	if err == nil {
		err = os.WriteFile(baselineFile, baseline, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(folder, "go.work"), baselineFile
}

// checkTree unpacks a workspace and checks it. It returns the baseline as it is afterwards.
func checkTree(t *testing.T, tree string, baseline []byte, update bool) ([]byte, error) {
	t.Helper()
	workFile, file := unpack(t, tree, baseline)
	verdict := check(workFile, file, update)
	after, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return after, verdict
}

func TestCheck(t *testing.T) {
	t.Parallel()
	if _, err := checkTree(t, released, nil, false); err == nil {
		t.Error("an empty baseline passes")
	}
	baseline, err := checkTree(t, released, nil, true)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, old, new, want string }{
		{"new field", "Running bool", "Running, Ready bool", ""},
		{"private field", "stop func()", "stops []int", ""},
		{"internal function", "Insert", "insert", ""},
		{"internal function that no other module uses", "Unused", "unused", ""},
		{"internal function that only a program uses", "ForProgram", "ForCommand", ""},
		{"internal function that another module uses", "Clean", "Tidy", "label: Clean: removed"},
		{"internal field that another module uses", "Limit", "Most", "Set.Limit: removed"},
		{"internal package that another module uses", "internal/label", "internal/lib/label", "label: package removed"},
		{"generated query", "Fetch", "fetch", ""},
		{"example", "Enqueue", "enqueue", ""},
		{"newer schema", "= 15", "= 16", ""},
		{"older schema", "= 15", "= 14", "Latest: value changed"},
		{"constant", "= 10", "= 11", "Attempts: value changed"},
		{"function", "Publish", "publish", "Publish: removed"},
		{"argument", "id int64", "id int32", "Publish: changed"},
		{"generic method", "Check", "check", "Check: removed"},
		{"promoted field", "Calls", "calls", "Calls: removed"},
		{"field behind an alias", "Payload", "Data", "Event.Payload: removed"},
		{"comparability", "reason string", "reasons []string", "old is comparable"},
		{"larger interface", "error }", "error; Close() }", "Close: added"},
		{"nested module", "Observe", "observe", "Observe: removed"},
		{"package", "-- migrations/", "-- internal/migrations/", "migrations: package removed"},
		{"module", "use ./metrics", "", "metrics: package removed"},
		{"broken source", "id int64", "id unknown", "undefined: unknown"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			if !strings.Contains(released, tt.old) {
				t.Fatalf("the workspace lacks %q", tt.old)
			}
			after, err := checkTree(t, strings.ReplaceAll(released, tt.old, tt.new), baseline, true)
			if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
			if err != nil && !bytes.Equal(after, baseline) {
				t.Error("the update has dropped a promise")
			}
		})
	}
}

// A released module may still use an internal name that the current modules no longer use.
func TestUpdateKeepsBorrowedNames(t *testing.T) {
	t.Parallel()
	baseline, err := checkTree(t, released, nil, true)
	if err != nil {
		t.Fatal(err)
	}
	independent := strings.Replace(released, "-- metrics/labels.go --", "-- metrics/labels.txt --", 1)
	after, err := checkTree(t, independent, baseline, true)
	if err != nil || !bytes.Equal(after, baseline) {
		t.Errorf("the baseline has become (%v):\n%s", err, after)
	}
}
