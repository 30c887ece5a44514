// Package pgaddress lets pgx read the database addresses of other clients: Prisma, Rails, Doctrine,
// SQLAlchemy, JDBC and libpq. [Translate] comes before pgx parses an address, and [Apply] after.
//
// An option that asks for security is obeyed or refused. Unknown options go to the server, which
// refuses those that are not its settings. No error quotes a value.
package pgaddress

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// urlShape has the scheme, the part up to the options, and the options. As in libpq, a password can
// contain a question mark.
var urlShape = regexp.MustCompile(`(?is)^((?:jdbc:)?postgres(?:ql)?(?:\+\w+)?|postgis|(?:pdo[-_])?pgsql)://((?:[^@/]*@)?[^?]*)(?:\?(.*))?$`)

// Translate returns a URL as pgx reads it, and any other text as it is.
func Translate(address string) (string, error) {
	parts := urlShape.FindStringSubmatch(address)
	if parts == nil {
		return address, nil
	}
	scheme := strings.ToLower(parts[1])
	place := parts[2]
	text := parts[3]
	jdbc := strings.HasPrefix(scheme, "jdbc:")
	foreign := scheme != "postgres" && scheme != "postgresql"
	if foreign { // these clients decode options as a form
		scheme = "postgres"
		text = strings.NewReplacer("+", "%20", " ", "%20").Replace(text)
	}
	q := parseQuery(text)
	if slashInPassword(place, q) {
		// pgx would take the rest of the password for the database's name, and errors would show
		// it.
		return "", errors.New("the URL has an @ after a slash: in a password, write / as %2F; in a database's name, write @ as %40")
	}
	if err := errors.Join(q.rename(), q.translateTLS(jdbc)); err != nil {
		return "", err
	}
	q.joinHosts(foreign)
	if slices.ContainsFunc(q, func(pair string) bool { return slices.Contains(unprepared, strings.ToLower(pair)) }) {
		q = slices.Insert(q, 0, "default_query_exec_mode=exec") // the user's own comes later, and wins
	}
	q = slices.DeleteFunc(q, func(pair string) bool {
		name, value, _ := strings.Cut(pair, "=")
		return passedOver(name, value)
	})
	if len(q) > 0 {
		place += "?" + strings.Join(q, "&")
	}
	return scheme + "://" + place, nil
}

// slashInPassword reports whether an @ after the first slash probably ends a password, and is not a
// part of the database's name. place is the URL between the scheme and the options.
func slashInPassword(place string, options query) bool {
	authority, path, _ := strings.Cut(place, "/")
	_, afterAt, hasAt := strings.Cut(path, "@")
	switch {
	case !hasAt:
		return false
	case strings.ContainsAny(afterAt, ":/"): // A port or a database follows, so this is a host.
		return true
	case strings.Contains(authority, "@"), options.get("user") != "": // The user is named elsewhere.
		return false
	}
	return strings.Contains(authority, ":") // host:5432/a@b could also be user:password@host.
}

// query has the pairs name=value of a URL, still encoded and in their order: the last one counts.
type query []string

func parseQuery(text string) (q query) {
	for pair := range strings.SplitSeq(text, "&") {
		switch name, value, _ := strings.Cut(pair, "="); {
		case pair == "":
		case pair == "ssl" || pair == "ssl=":
			q.add("ssl", "true")
		case value != "" && (name == "options" || name == "password"): // only libpq wants = encoded
			q.add(name, strings.ReplaceAll(value, "=", "%3D"))
		default:
			q = append(q, pair)
		}
	}
	return q
}

func (q *query) add(name, value string) { *q = append(*q, name+"="+value) }

func (q *query) all(name string) (found []string) {
	for _, pair := range *q {
		if value, ok := strings.CutPrefix(pair, name+"="); ok {
			found = append(found, value)
		}
	}
	return found
}

func (q *query) get(name string) string {
	if found := q.all(name); len(found) > 0 {
		return found[len(found)-1]
	}
	return ""
}

// take removes an option, and returns its value.
func (q *query) take(name string) string {
	value := q.get(name)
	*q = slices.DeleteFunc(*q, func(pair string) bool { return strings.HasPrefix(pair, name+"=") })
	return value
}

// rename gives options their names in libpq.
func (q *query) rename() error {
	for _, r := range renamed {
		value := q.take(r.from)
		if value == "" {
			continue
		}
		value = cmp.Or(r.values[value], value)
		if other := q.take(r.to); other != "" && other != value {
			return fmt.Errorf("the options %s and %s contradict each other: leave out one", r.from, r.to)
		}
		q.add(r.to, value)
	}
	return nil
}

var hostAndPort = regexp.MustCompile(`^([\w.-]+)(?:(?::|%3A)(\d+))?$`)

// joinHosts translates SQLAlchemy's host=a:5432&host=b. For libpq the last host counts, so a
// URL that libpq can use stays as it is.
func (q *query) joinHosts(foreign bool) {
	var hosts, ports []string
	for _, host := range q.all("host") {
		parts := hostAndPort.FindStringSubmatch(host)
		if parts == nil {
			return
		}
		hosts = append(hosts, parts[1])
		ports = append(ports, parts[2])
	}
	if len(hosts) == 0 || !foreign && ports[len(ports)-1] == "" {
		return
	}
	q.take("host")
	q.add("host", strings.Join(hosts, ","))
	if strings.Join(ports, "") != "" {
		q.add("port", strings.Join(ports, ","))
	}
}
