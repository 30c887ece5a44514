// Package errtext puts errors of the database on one line that people can read, for logs, probes
// and the command line.
package errtext

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Line returns the text of an error on one line. For a failed connection it names the server and
// the cause. For a lost prepared statement it adds the setting that helps.
func Line(err error) string {
	text := err.Error()
	for _, connect := range connectErrors(err) {
		short := fmt.Sprintf("no connection to %s (%s)", Server(connect.Config), Causes(connect))
		text = strings.ReplaceAll(text, connect.Error(), short)
	}
	if LostStatement(err) {
		text += ": behind a transaction pooler, add " + WithoutStatements + " to the database's address"
	}
	return OneLine(text)
}

var lineBreaks = regexp.MustCompile(`(:?)\s*\n\s*`)

// OneLine returns text without line breaks.
func OneLine(text string) string {
	return lineBreaks.ReplaceAllStringFunc(strings.TrimSpace(text), func(s string) string {
		if strings.HasPrefix(s, ":") {
			return ": "
		}
		return "; "
	})
}

// connectErrors returns every failed connection in err. There can be two: the owner's session tries
// a second address.
func connectErrors(err error) []*pgconn.ConnectError {
	switch e := err.(type) {
	case *pgconn.ConnectError:
		return []*pgconn.ConnectError{e}
	case interface{ Unwrap() error }:
		return connectErrors(e.Unwrap())
	case interface{ Unwrap() []error }:
		var all []*pgconn.ConnectError
		for _, part := range e.Unwrap() {
			all = append(all, connectErrors(part)...)
		}
		return all
	}
	return nil
}

// Server returns the host and port of an address, or of several.
func Server(c *pgconn.Config) string {
	var names []string
	for _, f := range append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port}}, c.Fallbacks...) {
		name := net.JoinHostPort(f.Host, strconv.Itoa(int(f.Port)))
		if network, path := pgconn.NetworkAddress(f.Host, f.Port); network == "unix" {
			name = path
		}
		if len(names) == 0 || names[len(names)-1] != name { // with and without TLS
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// WithoutStatements is the setting of an address that keeps pgx from preparing statements.
const WithoutStatements = "default_query_exec_mode=exec"

// LostStatement tells whether a prepared statement was missing, or there already. That happens
// behind a transaction pooler, which switches the server's connections.
func LostStatement(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (pg.Code == "42P05" || pg.Code == "26000") // duplicate_prepared_statement, invalid_sql_statement_name
}

// refusedTLS is the text of pgx's error for a server without TLS. The error has no type of its own.
const refusedTLS = "server refused TLS connection"

// Causes says why there is no connection. It leaves out that the server has no TLS if pgx also
// tried without TLS.
func Causes(err *pgconn.ConnectError) string {
	list := reasons(err.Unwrap())
	plain := err.Config.TLSConfig == nil ||
		slices.ContainsFunc(err.Config.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil })
	if plain && len(list) > 1 {
		list = slices.DeleteFunc(list, func(reason string) bool { return strings.Contains(reason, refusedTLS) })
	}
	return strings.Join(list, "; ")
}

// reasons returns what went wrong at each address, without repetitions and the address itself.
func reasons(err error) (list []string) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, e := range joined.Unwrap() {
			list = append(list, reasons(e)...)
		}
		return slices.Compact(list) // pgx tries each address with and without TLS
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return []string{fmt.Sprintf("host %q: %s", dns.Name, dns.Err)}
	}
	if pgconn.Timeout(err) || errors.Is(err, context.DeadlineExceeded) {
		return []string{"no answer in time"}
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return []string{op.Err.Error()}
	}
	if inner := errors.Unwrap(err); inner != nil {
		err = inner // without the address
	}
	return []string{err.Error()}
}
