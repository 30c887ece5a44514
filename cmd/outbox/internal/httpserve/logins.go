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

// The limit per client is lower, so that one client cannot exhaust the global limit.
var (
	clientLimit = guessLimit{5, time.Second}
	globalLimit = guessLimit{20, 200 * time.Millisecond}
)

// guesses is a leaky bucket of wrong passwords. It stores the time at which it will be empty.
type guesses struct{ emptyAt time.Time }

func (g *guesses) reached(l guessLimit, now time.Time) bool {
	return g.emptyAt.After(now.Add(time.Duration(l.burst-1) * l.interval))
}

func (g *guesses) add(l guessLimit, now time.Time) {
	if g.emptyAt.Before(now) {
		g.emptyAt = now
	}
	g.emptyAt = g.emptyAt.Add(l.interval)
}

// visitor is the unit of rate limiting: a network address, or all browsers of one user.
type visitor struct {
	guesses
	trusted bool   // exempt from globalLimit, after a successful login
	cookie  string // empty for a network address
}

// authenticator checks the console's passwords, and limits the rate of wrong guesses.
//
// Over the limit, passwords are not compared at all, because the response would still reveal the
// right one. A browser that has logged in gets a cookie with a separate limit, so that other
// clients cannot lock it out. The cookie does not replace the password.
type authenticator struct {
	passwords Passwords
	log       zerolog.Logger
	seed      maphash.Seed

	mu        sync.Mutex
	global    guesses
	addresses [4096]visitor       // indexed by hash, to bound memory
	browsers  map[string]*visitor // keyed by user name
}

func newAuthenticator(passwords Passwords, log zerolog.Logger) *authenticator {
	a := &authenticator{
		passwords: passwords,
		log:       log,
		seed:      maphash.MakeSeed(),
		browsers:  make(map[string]*visitor),
	}
	for name := range passwords {
		a.browsers[name] = &visitor{trusted: true, cookie: rand.Text()}
	}
	return a
}

// admit reports whether r may see the console. If not, it has written the response.
func (a *authenticator) admit(w http.ResponseWriter, r *http.Request) bool {
	if r.Header.Get("Authorization") != "" {
		switch valid, limited := a.check(r); {
		case limited:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many wrong passwords: try again in a moment", http.StatusTooManyRequests)
			return false
		case valid:
			name, _, _ := r.BasicAuth()
			http.SetCookie(w, &http.Cookie{
				Name:     cookieName(r),
				Value:    a.browsers[name].cookie,
				Path:     "/",
				HttpOnly: true,
				SameSite: http.SameSiteStrictMode,
			})
			return true
		}
		a.log.Warn().Str("address", r.RemoteAddr).Msg("console_refused: wrong name or password")
	}
	w.Header().Set("WWW-Authenticate", `Basic realm="outbox", charset="UTF-8"`)
	http.Error(w, "this page needs a name and a password", http.StatusUnauthorized)
	return false
}

// check compares and counts under one lock, so that parallel requests gain no extra guesses.
func (a *authenticator) check(r *http.Request) (valid, limited bool) {
	v := a.visitor(r)
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if v.reached(clientLimit, now) || !v.trusted && a.global.reached(globalLimit, now) {
		return false, true
	}
	if a.passwords.allow(r) {
		v.trusted = true
		return true, false
	}
	v.add(clientLimit, now)
	if !v.trusted {
		a.global.add(globalLimit, now)
	}
	return false, false
}

// visitor identifies the sender of r. It ignores X-Forwarded-For, which any client can set.
func (a *authenticator) visitor(r *http.Request) *visitor {
	if cookie, err := r.Cookie(cookieName(r)); err == nil {
		for _, v := range a.browsers {
			if subtle.ConstantTimeCompare([]byte(cookie.Value), []byte(v.cookie)) == 1 {
				return v
			}
		}
	}
	remote, _ := netip.ParseAddrPort(r.RemoteAddr)
	address := remote.Addr().Unmap()
	network, _ := address.Prefix(min(address.BitLen(), 64)) // One IPv6 host has a whole /64.
	return &a.addresses[maphash.Comparable(a.seed, network)%uint64(len(a.addresses))]
}

// cookieName derives the name from the host and port, because browsers share cookies between the
// ports of a host.
func cookieName(r *http.Request) string {
	return fmt.Sprintf("outbox_%08x", crc32.ChecksumIEEE([]byte(r.Host)))
}
