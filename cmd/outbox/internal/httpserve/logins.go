package httpserve

import (
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"hash/crc32"
	"hash/maphash"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// guessLimit allows a burst of wrong passwords, and then one in each interval.
type guessLimit struct {
	burst    int
	interval time.Duration
}

// One client cannot use up the limit of all.
var (
	limitOfOne = guessLimit{5, time.Second}
	limitOfAll = guessLimit{20, 200 * time.Millisecond}
)

// guesses counts wrong passwords, as the time at which all of them are forgotten.
type guesses struct{ until time.Time }

func (g *guesses) reached(l guessLimit, now time.Time) bool {
	return g.until.After(now.Add(time.Duration(l.burst-1) * l.interval))
}

func (g *guesses) add(l guessLimit, now time.Time) {
	if g.until.Before(now) {
		g.until = now
	}
	g.until = g.until.Add(l.interval)
}

// visitor is a network address, or the browsers of one person.
type visitor struct {
	guesses
	known  bool   // it has logged in, so limitOfAll does not apply
	cookie string // of browsers
}

// logins checks the passwords of the console, and limits the rate of wrong ones.
//
// Beyond a limit no password is compared: else the answer would still tell the right one. A browser
// that has logged in gets a cookie with a limit of its own, so nobody else can lock it out. The
// cookie does not replace the password.
type logins struct {
	people Passwords
	log    zerolog.Logger
	seed   maphash.Seed

	mu        sync.Mutex
	all       guesses
	addresses [4096]visitor       // by hash, which bounds the memory
	browsers  map[string]*visitor // by the person's name
}

func newLogins(people Passwords, log zerolog.Logger) *logins {
	l := &logins{people: people, log: log, seed: maphash.MakeSeed(), browsers: make(map[string]*visitor)}
	for name, password := range people {
		if password.doubt != "" {
			log.Warn().Int("line", password.line).Msg("console_password_doubtful: " + password.doubt)
		}
		l.browsers[name] = &visitor{known: true, cookie: rand.Text()}
	}
	return l
}

// admit reports whether a request may see the console. If not, admit has answered it.
func (l *logins) admit(w http.ResponseWriter, r *http.Request) bool {
	if r.Header.Get("Authorization") != "" {
		switch right, limited := l.check(r); {
		case limited:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many wrong passwords: try again in a moment", http.StatusTooManyRequests)
			return false
		case right:
			name, _, _ := r.BasicAuth()
			http.SetCookie(w, &http.Cookie{Name: cookieName(r), Value: l.browsers[name].cookie, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode})
			return true
		}
		l.log.Warn().Str("address", r.RemoteAddr).Msg("console_refused: wrong name or password")
	}
	w.Header().Set("WWW-Authenticate", `Basic realm="outbox", charset="UTF-8"`)
	http.Error(w, "this page needs a name and a password", http.StatusUnauthorized)
	return false
}

// check compares and counts under one lock, so parallel requests get no more guesses.
func (l *logins) check(r *http.Request) (right, limited bool) {
	v := l.visitor(r)
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if v.reached(limitOfOne, now) || !v.known && l.all.reached(limitOfAll, now) {
		return false, true
	}
	if l.people.allow(r) {
		v.known = true
		return true, false
	}
	v.add(limitOfOne, now)
	if !v.known {
		l.all.add(limitOfAll, now)
	}
	return false, false
}

// visitor returns who has sent a request. It ignores X-Forwarded-For, which anybody can set.
func (l *logins) visitor(r *http.Request) *visitor {
	if cookie, err := r.Cookie(cookieName(r)); err == nil {
		for _, v := range l.browsers {
			if subtle.ConstantTimeCompare([]byte(cookie.Value), []byte(v.cookie)) == 1 {
				return v
			}
		}
	}
	remote, _ := netip.ParseAddrPort(r.RemoteAddr)
	address := remote.Addr().Unmap()
	network, _ := address.Prefix(min(address.BitLen(), 64)) // with IPv6, one machine has a /64
	return &l.addresses[maphash.Comparable(l.seed, network)%uint64(len(l.addresses))]
}

// cookieName differs for two consoles on one machine: browsers share cookies among ports.
func cookieName(r *http.Request) string {
	return fmt.Sprintf("outbox_%08x", crc32.ChecksumIEEE([]byte(r.Host)))
}
