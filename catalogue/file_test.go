package catalogue

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox"
)

// TestKeep creates, edits, updates and corrupts a catalogue file.
func TestKeep(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "events.json")
	fails := func(says string, definitions ...Definition) {
		t.Helper()
		err := checkOrUpdate("TestCatalogue/sub", file, false, definitions)
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("says %v, want %q", err, says)
		}
	}
	change := func(from, to string) {
		t.Helper()
		text, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file, []byte(strings.Replace(string(text), from, to, 1)), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	written := func(definitions ...Definition) {
		t.Helper()
		if err := checkOrUpdate("TestCatalogue", file, true, definitions); err != nil {
			t.Fatal(err)
		}
		Test(t, file, definitions...)
	}
	const command = "\n\n\tOUTBOX_UPDATE=1 go test github.com/outbox/outbox/catalogue -run '^TestCatalogue$'"

	fails("events.json yet. Write and commit it:"+command, placed)
	written(placed)
	change(`"title": "outbox",`, `"title": "Shop", "contact": {"name": "Ann & Bob"},`)
	fails("only its format differs", placed)
	fails(`
  + ItemSold v1 about item: sku string
  + ItemSold v1 about item: the data object
  - OrderPlaced v1 about order: items list of object can be null
  - OrderPlaced v1 about order: items[].sku string
  - OrderPlaced v1 about order: note string can be missing
  - OrderPlaced v1 about order: total integer
  + OrderPlaced v1 about order: total string

Regenerate and commit it:`+command, define[struct {
		Total string `json:"total"`
	}](), outbox.Define[item]("ItemSold", "item"))
	fails("version 1 of OrderPlaced, about order, is defined twice", placed, placed)
	written(lifted)
	if text, err := os.ReadFile(file); err != nil || !strings.Contains(string(text), `"name": "Ann & Bob"`) {
		t.Errorf("the contact is lost: %s, %v", text, err)
	}
	change("{", "<<<<<<< HEAD\n{")
	fails("Restore or delete it, then regenerate it:"+command, placed)
}
