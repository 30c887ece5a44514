package httpserve

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/rs/zerolog"
)

// TestGuard checks which requests may see the console.
func TestGuard(t *testing.T) {
	t.Parallel()
	named, err := ReadPasswords(passwordFile(t, "# operators\nana:correct horse\nbo:battery:staple\n"))
	if err != nil {
		t.Fatal(err)
	}
	token, err := ReadPasswords(passwordFile(t, "  0123456789abcdef  \n"))
	if err != nil {
		t.Fatal(err)
	}
	basic := func(name, password string) func(*http.Request) {
		return func(r *http.Request) { r.SetBasicAuth(name, password) }
	}
	nothing := func(*http.Request) {}
	for name, tt := range map[string]struct {
		people   Passwords
		loopback bool
		host     string
		change   func(*http.Request)
		want     int
	}{
		"this machine":                        {nil, true, "localhost:9090", nothing, 200},
		"this machine by number":              {nil, true, "127.0.0.1:9090", nothing, 200},
		"this machine by its other number":    {nil, true, "[::1]:9090", nothing, 200},
		"another site that leads here":        {nil, true, "evil.example:9090", nothing, 403},
		"a visitor without a password file":   {nil, false, "10.0.0.1:9090", nothing, 403},
		"a visitor without a password":        {named, false, "10.0.0.1:9090", nothing, 401},
		"this machine without a password":     {named, true, "localhost:9090", nothing, 401},
		"a visitor with a password":           {named, false, "ops.example", basic("ana", "correct horse"), 200},
		"a password with a colon":             {named, false, "ops.example", basic("bo", "battery:staple"), 200},
		"another one's password":              {named, false, "ops.example", basic("bo", "correct horse"), 401},
		"a name that nobody has":              {named, false, "ops.example", basic("eve", ""), 401},
		"no name and no password":             {named, false, "ops.example", basic("", ""), 401},
		"a token":                             {token, false, "ops.example", func(r *http.Request) { r.Header.Set("Authorization", "Bearer 0123456789abcdef") }, 200},
		"a token as the password of any name": {token, false, "ops.example", basic("ana", "0123456789abcdef"), 200},
		"another token":                       {token, false, "ops.example", func(r *http.Request) { r.Header.Set("Authorization", "Bearer 0123456789abcdee") }, 401},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := httptest.NewRequest("GET", "/", nil)
			w := httptest.NewRecorder()
			r.Host = tt.host
			tt.change(r)
			Guard(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if name, _, _ := r.BasicAuth(); name != "" && tt.people[name] == tt.people[""] {
					t.Errorf("whoever has the token can act as %s", name)
				}
				w.WriteHeader(200)
			}), tt.people, tt.loopback, zerolog.Nop()).ServeHTTP(w, r)
			if w.Code != tt.want {
				t.Errorf("%d, want %d: %s", w.Code, tt.want, w.Body)
			}
		})
	}
}
