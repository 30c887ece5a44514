//go:build unix

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// TestDocumentedCatalogueCheck creates the catalogue of docs/catalogue.md, and checks the page's
// two changes against it. Package e2e runs the page's program.
func TestDocumentedCatalogueCheck(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	const page = "../../docs/catalogue.md"
	blocks := map[string][]string{}
	for _, block := range documented.Blocks(t, page) {
		blocks[block.Language] = append(blocks[block.Language], block.Text)
	}
	blockWith := func(language, part string) string {
		i := slices.IndexFunc(blocks[language], contains(part))
		if i < 0 {
			t.Fatalf("the page has no block with %q", part)
		}
		return blocks[language][i]
	}
	test := blockWith("go", "catalogue.Test(")
	update := blockWith("", "OUTBOX_UPDATE=1")
	const check = "outbox catalogue --check - events.json < before.json"

	r := newTutorialReader(t)
	r.terminal = "1"
	r.enter("go mod init example.com/shop")
	r.write("catalogue_test.go", test)
	r.enter(update + "cp events.json before.json")

	r.write("catalogue_test.go", strings.Replace(test, "Euros int", "Euros string", 1))
	r.enter(update + check + "; test $? = 1")
	r.expect(blockWith("text", "would break subscribers"))

	version1 := test[strings.Index(test, "type Order"):strings.Index(test, "func Test")]
	r.write("catalogue_test.go", strings.Replace(test, version1, blockWith("go", "LiftFrom"), 1))
	r.enter(update + check)
	r.expect("note    OrderPlaced has version 2: deploy its subscribers before its publishers. …\n")
}
