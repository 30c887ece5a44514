package httpserve

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestWrongPasswordsAreLimited(t *testing.T) {
	t.Parallel()
	const (
		right = "correct horse"
		proxy = "192.0.2.1:1"
	)
	people, err := ReadPasswords(passwordFile(t, "ana:"+right))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		h := Guard(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), people, false, zerolog.Nop())
		ask := func(from, password string, cookies []*http.Cookie) *httptest.ResponseRecorder {
			r := httptest.NewRequest("GET", "/", nil)
			w := httptest.NewRecorder()
			r.RemoteAddr = from
			r.SetBasicAuth("ana", password)
			for _, c := range cookies {
				r.AddCookie(c)
			}
			h.ServeHTTP(w, r)
			return w
		}
		// many sends 200 requests at once, and checks how many get the status.
		many := func(what, from, password string, cookies []*http.Cookie, status int, want int32) {
			t.Helper()
			var n atomic.Int32
			var group sync.WaitGroup
			for i := range 200 {
				group.Go(func() {
					if ask(fmt.Sprintf(from, i+1), password, cookies).Code == status {
						n.Add(1)
					}
				})
			}
			group.Wait()
			if n.Load() != want {
				t.Errorf("%s: %d answers of %d, want %d", what, n.Load(), status, want)
			}
		}
		many("many addresses", "198.51.100.%d:1", "wrong", nil, 401, 20)
		time.Sleep(time.Second)
		many("many addresses, a second later", "198.51.100.%d:1", "wrong", nil, 401, 5)
		time.Sleep(time.Minute)
		many("one IPv6 network", "[2001:db8::%d]:1", "wrong", nil, 401, 5)
		time.Sleep(time.Minute)

		cookies := ask(proxy, right, nil).Result().Cookies()
		for i := range 30 {
			ask(fmt.Sprintf("198.51.100.%d:1", i), "wrong", nil)
		}
		many("an address that has logged in", "192.0.2.1:%d", right, nil, 200, 200)
		time.Sleep(time.Minute)
		many("one address", "192.0.2.1:%d", "wrong", nil, 401, 5)
		many("a lucky guess beyond the limit", "192.0.2.1:%d", right, nil, 429, 200)
		many("a browser that has logged in", "192.0.2.1:%d", right, cookies, 200, 200)
		many("a cookie without the password", "192.0.2.1:%d", "wrong", cookies, 401, 5)
		time.Sleep(time.Second)
		many("a second later", "192.0.2.1:%d", right, nil, 200, 200)
	})
}
