package screen

import "testing"

func TestShorten(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		shorten func(string, int) string
		text    string
		width   int
		want    string
	}{
		{ShortType, "com.example.invoice.Paid.v2", 16, "…invoice.Paid.v2"},
		{ShortType, "invoice.Paid", 12, "invoice.Paid"},
		{ShortType, "BalanceChanged", 9, "Bala…nged"},
		{ShortError, "handle event: book: no such account", 21, "handl…no such account"},
		{ShortError, "422 amount must be positive", 11, "422 amount…"},
		{ShortTypes, "Paid, Sent, Cancelled", 21, "Paid, Sent, Cancelled"},
		{ShortTypes, "Paid, Sent, Cancelled", 20, "Paid, Sent, +1"},
		{ShortTypes, "Cancelled, Paid", 10, "2 types"},
	} {
		if got := tt.shorten(tt.text, tt.width); got != tt.want {
			t.Errorf("%q to %d: got %q, want %q", tt.text, tt.width, got, tt.want)
		}
	}
}
