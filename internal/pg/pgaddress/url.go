// Package pgaddress lets pgx accept the connection URLs of other clients: Prisma, Rails, Doctrine,
// SQLAlchemy, JDBC and libpq. Call [Translate] before pgx parses a URL, and [Apply] afterwards.
//
// A security option is either implemented or rejected. Unknown options are sent to the server,
// which rejects any that is not a setting. Errors never quote an option's value.
package pgaddress

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// urlShape captures the scheme, the authority and path, and the query string. As in libpq, a
// password may contain a question mark.
var urlShape = regexp.MustCompile(`(?is)^((?:jdbc:)?postgres(?:ql)?(?:\+\w+)?|postgis|(?:pdo[-_])?pgsql)://((?:[^@/]*@)?[^?]*)(?:\?(.*))?$`)

// Translate rewrites a connection URL into the form that pgx understands. It returns any other
// connection string unchanged.
func Translate(address string) (string, error) {
	parts := urlShape.FindStringSubmatch(address)
	if parts == nil {
		return address, nil
	}
	scheme := strings.ToLower(parts[1])
	location := parts[2]
	rawQuery := parts[3]
	jdbc := strings.HasPrefix(scheme, "jdbc:")
	foreign := scheme != "postgres" && scheme != "postgresql"
	if foreign { // These clients use form encoding, in which + is a space.
		scheme = "postgres"
		rawQuery = strings.NewReplacer("+", "%20", " ", "%20").Replace(rawQuery)
	}
	q := parseQuery(rawQuery)
	if slashInPassword(location, q) {
		// pgx would parse the rest of the password as the database name, and errors would reveal
		// it.
		return "", errors.New("the URL has an @ after a slash: in a password, write / as %2F; in a database's name, write @ as %40")
	}
	if err := errors.Join(q.resolveAliases(), q.translateTLS(jdbc)); err != nil {
		return "", err
	}
	q.joinHosts(foreign)
	if slices.ContainsFunc(q, func(pair string) bool { return slices.Contains(noPrepareOptions, strings.ToLower(pair)) }) {
		// Insert at the front, so that the user's own setting of this option wins.
		q = slices.Insert(q, 0, "default_query_exec_mode=exec")
	}
	q = slices.DeleteFunc(q, func(pair string) bool {
		name, value, _ := strings.Cut(pair, "=")
		return canIgnore(name, value)
	})
	if len(q) > 0 {
		location += "?" + strings.Join(q, "&")
	}
	return scheme + "://" + location, nil
}

// slashInPassword reports whether an @ after the first slash probably ends a password, rather than
// being part of the database name. location is the URL's authority and path.
func slashInPassword(location string, options query) bool {
	authority, path, _ := strings.Cut(location, "/")
	_, afterAt, hasAt := strings.Cut(path, "@")
	switch {
	case !hasAt:
		return false
	case strings.ContainsAny(afterAt, ":/"): // A port or a database follows, so this is a host.
		return true
	case strings.Contains(authority, "@"), options.get("user") != "": // The user is already named.
		return false
	}
	return strings.Contains(authority, ":") // host:5432/a@b could also be user:password@host.
}

// query holds the name=value pairs of a URL, still encoded and in their original order. If a name
// is repeated, the last value wins.
type query []string

func parseQuery(text string) (q query) {
	for pair := range strings.SplitSeq(text, "&") {
		name, value, _ := strings.Cut(pair, "=")
		switch {
		case pair == "":
		case pair == "ssl" || pair == "ssl=":
			q.add("ssl", "true")
		case value != "" && (name == "options" || name == "password"):
			// libpq requires "=" in a value to be encoded, but other clients do not.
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

// resolveAliases replaces the options in optionAliases by their libpq equivalents.
func (q *query) resolveAliases() error {
	for _, r := range optionAliases {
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

// joinHosts translates SQLAlchemy's host=a:5432&host=b into comma-separated host and port lists.
// foreign is true if the URL's scheme is not libpq's. A URL that is valid for libpq keeps its
// meaning, which is that only the last host counts.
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
