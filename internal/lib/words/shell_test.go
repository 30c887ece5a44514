package words

import "testing"

func TestShell(t *testing.T) {
	t.Parallel()
	for word, want := range map[string]string{"503": "503", "order/7": "order/7", "it's down": `'it'\''s down'`, "$(rm)": "'$(rm)'", "": "''", "a\t'b": `$'a\011\047b'`} {
		if got := Shell(word); got != want {
			t.Errorf("%s is %s, want %s", word, got, want)
		}
	}
}
