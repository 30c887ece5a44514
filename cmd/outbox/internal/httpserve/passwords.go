package httpserve

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/redact"
)

// Passwords are those who may see the console: their passwords by name. A token has no name.
type Passwords map[string]consolePassword

type consolePassword struct {
	hash  [sha256.Size]byte
	line  int
	doubt string // why the line may not mean what its writer thinks
}

// ReadPasswords reads a password file. Without one there is nobody.
func ReadPasswords(file string) (list Passwords, err error) {
	if file == "" {
		return nil, nil
	}
	text, err := input.ReadFile(file, input.MaxSetting)
	if err == nil {
		list, err = parsePeople(text)
	}
	if err != nil {
		return nil, cli.UsageErrorf("--console-password-file: %w", redact.FileError(err))
	}
	return list, nil
}

// hashed matches the hashes of htpasswd and crypt.
var hashed = regexp.MustCompile(`^(\$(apr1|2[abxy]|[156y]|argon2(i|d|id))\$|\{S?SHA\}).{20}`)

func parsePeople(text []byte) (Passwords, error) {
	list := make(Passwords)
	n := 0
	for line := range bytes.Lines(text) {
		n++
		line = input.Trim(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		name, password, named := strings.Cut(string(line), ":")
		if !named {
			name, password = "", name
		}
		if len(password) < 8 {
			return nil, fmt.Errorf("the password in line %d has fewer than 8 characters", n)
		}
		name = strings.TrimSpace(name)
		password = strings.TrimSpace(password)
		p := consolePassword{hash: sha256.Sum256([]byte(password)), line: n}
		switch earlier, twice := list[name]; {
		case hashed.MatchString(password):
			return nil, fmt.Errorf("line %d has a hash, as htpasswd writes it: write the password itself", n)
		case twice && earlier.hash != p.hash:
			p.doubt = fmt.Sprintf("it replaces line %d", earlier.line)
		case !utf8.Valid(line):
			p.doubt = "it is not UTF-8, which browsers send"
		case len(password) < 8:
			p.doubt = "the password has fewer than 8 characters"
		case !named && strings.ContainsAny(strings.TrimRight(password, "="), " \t,;="):
			p.doubt = "it has no colon, so all of it is a token"
		case strings.ContainsAny(password[:1], `"'`), strings.Contains(password, " #"):
			p.doubt = "quotes and comments count as a part of the password"
		}
		list[name] = p
	}
	if len(list) == 0 {
		return nil, errors.New("it has no line such as NAME:PASSWORD")
	}
	return list, nil
}

// allow reports whether a request has a password or the token. The time that it takes says nothing
// about them. Whoever gives the token has no name: the one that the browser asks for is forgotten.
func (p Passwords) allow(r *http.Request) bool {
	name, password, _ := r.BasicAuth()
	if token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); ok {
		name = ""
		password = token
	}
	given := sha256.Sum256([]byte(strings.TrimSpace(password)))
	want, known := p[name]
	if !known {
		want, known = p[""]
		r.Header.Del("Authorization")
	}
	return subtle.ConstantTimeCompare(given[:], want.hash[:]) == 1 && known
}
