package screen

import (
	"strings"
	"testing"
)

func TestListsFoldOnlyInAPipe(t *testing.T) {
	t.Parallel()
	const long = "g: mail, ledger, search, invoices"
	for name, tt := range map[string]struct {
		screen     Screen
		list, want string
	}{
		"a long list":       {Screen{}, long, "g: mail, ledger, +2"},
		"a list that fits":  {Screen{}, "mail, ledger, search", "mail, ledger, search"},
		"one long name":     {Screen{}, "send-the-monthly-invoice", "send-the-monthly-invoice"},
		"a long first name": {Screen{}, "send-the-monthly-invoice, mail, ledger", "send-the-monthly-invoice, +2"},
		"wide output":       {Screen{Wide: true}, long, long},
		"a terminal":        {Screen{Width: 80}, long, long},
	} {
		text := tt.screen.Table(Table{Columns: []Column{{Title: "TO", FoldAt: 20}}, Rows: [][]Cell{{{Text: tt.list}}}})
		if got := strings.Split(text, "\n")[1]; got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
