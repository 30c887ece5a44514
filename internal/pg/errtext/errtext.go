// Package errtext classifies database errors by SQLSTATE, and formats them as one readable line for
// logs, health probes and the CLI.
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

// Line formats err as one line. It shortens a connection error to the server and the cause. If a
// prepared statement was lost, it adds the connection option that avoids the problem.
func Line(err error) string {
	text := err.Error()
	for _, connect := range connectErrors(err) {
		short := fmt.Sprintf("no connection to %s (%s)", Server(connect.Config), Causes(connect))
		text = strings.ReplaceAll(text, connect.Error(), short)
	}
	if LostStatement(err) {
		text += ": behind a transaction pooler, add " + WithoutStatements + " to the connection URL"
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

// connectErrors returns all connection errors that err wraps. There can be two, because a worker
// falls back from the direct connection URL to the main one.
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

// Server returns the servers of c as a comma-separated list of host:port pairs or socket paths.
func Server(c *pgconn.Config) string {
	var names []string
	for _, f := range append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port}}, c.Fallbacks...) {
		name := net.JoinHostPort(f.Host, strconv.Itoa(int(f.Port)))
		if network, path := pgconn.NetworkAddress(f.Host, f.Port); network == "unix" {
			name = path
		}
		names = append(names, name)
	}
	// pgx can list a host twice in a row: with and without TLS.
	return strings.Join(slices.Compact(names), ", ")
}

// WithoutStatements is the connection option that stops pgx from using prepared statements.
const WithoutStatements = "default_query_exec_mode=exec"

// LostStatement reports whether err says that a prepared statement is missing or already exists.
// Both happen behind a transaction pooler, which moves a client between server sessions.
func LostStatement(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (pg.Code == DuplicatePreparedStatement || pg.Code == InvalidStatementName)
}

// refusedTLS is the text of pgx's error for a server without TLS. The error has no type of its own.
const refusedTLS = "server refused TLS connection"

// Causes lists the reasons why a connection failed. It omits the server's refusal of TLS if pgx
// also tried without TLS.
func Causes(err *pgconn.ConnectError) string {
	list := reasons(err.Unwrap())
	triedWithoutTLS := err.Config.TLSConfig == nil ||
		slices.ContainsFunc(err.Config.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil })
	if triedWithoutTLS && len(list) > 1 {
		list = slices.DeleteFunc(list, func(reason string) bool { return strings.Contains(reason, refusedTLS) })
	}
	return strings.Join(list, "; ")
}

// reasons returns the cause of each failed connection attempt, without the server's address.
// Consecutive duplicates are removed.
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
		err = inner // The outer error only adds the address.
	}
	return []string{err.Error()}
}
