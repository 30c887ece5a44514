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
	"github.com/outbox/outbox/internal/lib/values"
)

// Passwords maps the console's user names to their passwords. The empty name holds the token, a
// password that needs no user name.
type Passwords map[string]consolePassword

type consolePassword struct {
	hash [sha256.Size]byte
	line int
}

// ReadPasswords reads a password file. It returns nil if file is "".
func ReadPasswords(file string) (list Passwords, err error) {
	if file == "" {
		return nil, nil
	}
	text, err := input.ReadFile(file, input.MaxSetting)
	if err == nil {
		list, err = parsePasswords(text)
	}
	if err != nil {
		return nil, cli.UsageErrorf("--console-password-file: %w", redact.FileError(err))
	}
	return list, nil
}

// hashPattern matches the hashes of htpasswd and crypt.
var hashPattern = regexp.MustCompile(`^(\$(apr1|2[abxy]|[156y]|argon2(i|d|id))\$|\{S?SHA\}).{20}`)

func parsePasswords(text []byte) (Passwords, error) {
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
			password = name
			name = ""
		}
		name = strings.TrimSpace(name)
		password = strings.TrimSpace(password)
		p := consolePassword{hash: sha256.Sum256([]byte(password)), line: n}
		switch earlier, twice := list[name]; {
		case len(password) < 8:
			return nil, fmt.Errorf("the password in line %d has fewer than 8 characters", n)
		case hashPattern.MatchString(password):
			return nil, fmt.Errorf("line %d has a hash, as htpasswd writes it: write the password itself", n)
		case twice && earlier.hash != p.hash:
			return nil, fmt.Errorf("lines %d and %d have two passwords for one login: keep one", earlier.line, n)
		case !utf8.Valid(line):
			return nil, fmt.Errorf("line %d is not UTF-8, which browsers send: save the file as UTF-8", n)
		case !named && strings.ContainsAny(strings.TrimRight(password, "="), " \t,;="):
			return nil, fmt.Errorf("line %d has no colon, and does not look like a token: write NAME:PASSWORD, or # before a comment", n)
		case values.Bare(password) != password, strings.Contains(password, " #"):
			return nil, fmt.Errorf("line %d has quotes or a comment, which would be a part of the password: remove them", n)
		}
		list[name] = p
	}

	if len(list) == 0 {
		return nil, errors.New("it has no line such as NAME:PASSWORD")
	}
	return list, nil
}

// allow reports whether r has a valid password or the token. The comparison takes constant time.
// For an unknown user name it tries the token and deletes the Authorization header, so that a token
// holder cannot act under a made-up name.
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
