package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/values"
)

// Scheme describes a kind of broker address, such as nats://, and opens sinks and sources for it.
// Each broker's module exports one. Pass it to [Parse] or [ParseSource] in the field Schemes.
type Scheme struct {
	// Names are the URL schemes in lower case, such as "nats" and "tls".
	Names []string
	// Example is a sample address for help texts and errors.
	Example string
	// Options are the query parameters that an address may have.
	Options []Option
	// Open returns a sink for address. source is the CloudEvents source of all events. Open need
	// not connect: see [Checker].
	Open func(address *Address, source string) (Sink, error)
	// Receive returns a source for address. It is nil if the scheme can only send. A scheme that
	// can receive must list [Group] in Options.
	Receive func(address *Address) (Source, error)
}

// Option describes a query parameter of an address, such as ?format=structured.
type Option struct{ Name, Default, Help string }

// Checker is implemented by sinks that can test their configuration without sending an event. Check
// returns an error unless the receiver responds, accepts the credentials, and has the topic, stream
// or queue.
type Checker interface {
	Check(ctx context.Context) error
}

// PartialChecker is a [Checker] that cannot verify everything without sending an event or creating
// something. `outbox run --dry-run` prints the unverified conditions.
type PartialChecker interface {
	Checker
	// Unchecked lists the conditions that the latest Check did not verify, each as a phrase that
	// follows "not checked:", such as "whether the user may publish to the exchange".
	Unchecked() []string
}

// Broken replaces the error of a closed or timed-out connection with a short, stable message. Go's
// own text is just "EOF", or contains a local port that differs each time. Other errors are
// returned unchanged.
func Broken(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return err // a dial error names the server, which is useful
	}
	timeout, ok := errors.AsType[net.Error](err)
	switch {
	case ok && timeout.Timeout():
		return errors.New("no answer in time")
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed),
		errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return errors.New("the connection was closed")
	}
	return err
}

// Closer disconnects a broker sink from its broker. Close does not wait for deliveries. Pending
// and later deliveries fail, and those failures do not count as attempts.
type Closer interface{ Close() }

// Address is the parsed URL of a broker, as passed to the functions of a [Scheme].
//
// The names of its options have been validated. A value is validated when a method such as
// [Address.Number] reads it. These methods collect their errors, and [Address.Err] returns them.
type Address struct {
	// Scheme is the URL scheme in lower case.
	Scheme string
	// Hosts are the servers, each as host[:port]. There is at least one.
	Hosts []string
	// User is nil if the URL has no credentials. See also [Address.Credentials].
	User *url.Userinfo
	// Path is the URL's path without the leading slash.
	Path string
	// DryRun forbids the sink to create anything on the broker.
	DryRun bool

	// Group is the name of a source's consumer group. It is empty for a sink.
	Group string
	// Log is the logger from [Options] or [SourceOptions].
	Log zerolog.Logger

	options url.Values
	known   []Option
	errs    []error
}

var (
	hostAndPort = regexp.MustCompile(`^([\pL\pN._-]*|\[.+\])(:\d{0,5})?$`)
	// optionInPath matches a path that contains options because the "?" is missing.
	optionInPath = regexp.MustCompile(`[&;].*=`)
	// plainValue matches option values that are short and simple enough to quote in an error. A
	// longer value may have a secret attached to it by mistake.
	plainValue = regexp.MustCompile(`^[\w.+-]{0,16}$`)
)

// parse parses an address of this scheme. Errors never quote the address, which can contain a
// password. Logs do show the hosts and the path, so parse rejects an address in which a badly
// escaped password may have become part of them.
func (s Scheme) parse(text string) (*Address, error) {
	if err := redact.CheckAddress(text); err != nil {
		return nil, fmt.Errorf("%w; an address looks like %s", err, s.Example)
	}
	u, err := url.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("the address is malformed: it must look like %s, with special characters in user and password percent-encoded", s.Example)
	}
	switch path := cmp.Or(u.RawPath, u.EscapedPath()); { // as it was typed
	case strings.Contains(path+u.Fragment, "@"):
		return nil, errors.New("the address has an @ after its host: write / in a password as %2F, and @ in a path as %40")
	case optionInPath.MatchString(path):
		return nil, errors.New("the path of the address has an option: options begin with ?")
	}

	a := &Address{Scheme: strings.ToLower(u.Scheme), User: u.User, Path: strings.TrimPrefix(u.Path, "/"), known: s.Options}
	for host := range strings.SplitSeq(u.Host, ",") {
		if host == "" {
			return nil, fmt.Errorf("the address has no host: it must look like %s", s.Example)
		}
		if !hostAndPort.MatchString(host) {
			return nil, fmt.Errorf("a server of the address is not host[:port]: it must look like %s", s.Example)
		}
		a.Hosts = append(a.Hosts, host)
	}

	a.options, err = url.ParseQuery(u.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("the options of the address are malformed: they must look like %s", s.Example)
	}
	var names []string
	for _, o := range s.Options {
		names = append(names, o.Name)
	}
	for name := range a.options {
		if !slices.Contains(names, name) {
			shown := notShown
			if safeToQuote.MatchString(name) && a.options.Get(name) != "" && !strings.Contains(u.RawQuery, "@") {
				shown = strconv.Quote(name)
			}
			return nil, fmt.Errorf("%s:// has no option %s: there are %s", a.Scheme, shown, strings.Join(names, ", "))
		}
		if len(slices.Compact(a.options[name])) > 1 {
			return nil, fmt.Errorf("%s: the address has the option %s more than once: keep one", a.servers(), name)
		}
	}
	return a, nil
}

// Has reports whether the address sets an option.
func (a *Address) Has(name string) bool { return a.options.Has(name) }

// Text returns the value of an option, or its default. It panics if the [Scheme] does not declare
// the option.
func (a *Address) Text(name string) string {
	if a.options.Has(name) {
		return a.options.Get(name)
	}
	i := slices.IndexFunc(a.known, func(o Option) bool { return o.Name == name })
	return a.known[i].Default
}

// Number returns the value of an option as a non-negative integer. If name ends in "-bytes", the
// value can have a unit, as in 4MB.
func (a *Address) Number(name string) int {
	if size, err := values.Size(a.Text(name)); err == nil && strings.HasSuffix(name, "-bytes") {
		return size
	}
	n, err := strconv.ParseInt(a.Text(name), 10, 32)
	if err != nil || n < 0 {
		a.rejectOption(name, "a whole number")
	}
	return int(n)
}

// Duration returns the value of an option as a positive duration.
func (a *Address) Duration(name string) time.Duration {
	d, err := values.Duration(a.Text(name))
	if err != nil {
		a.rejectOption(name, "a duration greater than zero, such as 30s")
	}
	return d
}

// Yes returns the value of a boolean option.
func (a *Address) Yes(name string) bool {
	yes, err := values.Bool(a.Text(name))
	if err != nil {
		a.rejectOption(name, "true or false")
	}
	return yes
}

// Choice returns the value of an option, which must be one of words.
func (a *Address) Choice(name string, words ...string) string {
	text := a.Text(name)
	if slices.Contains(words, text) {
		return text
	}
	text = values.Word(text)
	if !slices.Contains(words, text) {
		a.rejectOption(name, "one of "+strings.Join(words, ", "))
	}
	return text
}

// rejectOption records that an option has an invalid value. want describes the valid values.
func (a *Address) rejectOption(name, want string) {
	shown := notShown
	if value := a.Text(name); plainValue.MatchString(value) {
		shown = strconv.Quote(value)
	}
	a.errs = append(a.errs, fmt.Errorf("option %s: %s is not %s", name, shown, want))
}

// Err returns the errors of all options that have been read so far, or nil.
func (a *Address) Err() error { return errors.Join(a.errs...) }

// String returns the address without credentials and options.
func (a *Address) String() string { return a.servers() + "/" + a.Path }

// servers returns only the scheme and the hosts, for use in errors. The path of an invalid address
// could contain a secret.
func (a *Address) servers() string { return a.Scheme + "://" + strings.Join(a.Hosts, ",") }
