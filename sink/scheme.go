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

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/values"
)

// Scheme is a kind of sink that an address names, such as nats://. Each broker has one, in a module
// of its own: [Options].Schemes says which ones [Parse] knows.
type Scheme struct {
	// Names are the schemes of its addresses, such as "nats" and "tls".
	Names []string
	// Example is an address.
	Example string
	// Options are what an address can have after its "?".
	Options []Option
	// Open returns the sink of an address. It need not connect: see [Checker].
	Open func(address *Address, source string) (Sink, error)
	// Receive returns the source of an address; nil: the scheme can only send.
	Receive func(address *Address) (Source, error)
}

// Option is one setting in an address, such as ?format=structured.
type Option struct{ Name, Default, Help string }

// Checker is a sink that can say whether it would work: whether its receiver answers, takes the
// credentials, and has the topic, stream or queue.
type Checker interface {
	Check(ctx context.Context) error
}

// PartialChecker is a [Checker] that cannot verify everything without sending an event or creating
// something. `outbox run --dry-run` prints these gaps.
type PartialChecker interface {
	Checker
	// Unchecked lists the conditions that the latest Check did not verify, each as a phrase that
	// follows "not checked:", such as "whether the user may publish to the exchange".
	Unchecked() []string
}

// Later is [dispatch.Blocked]: the broker does not take an event now, and may take others.
func Later(err error) error { return dispatch.Blocked(err) }

// Broken says in plain words that a connection has ended or is silent. Go's own text is "EOF", or
// names a port that is another one each time. Any other error stays as it is.
func Broken(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return err // it names the address
	}
	timeout, ok := errors.AsType[net.Error](err)
	switch {
	case ok && timeout.Timeout():
		return errors.New("no answer in time")
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return errors.New("the connection was closed")
	}
	return err
}

// Closer is a sink that has connections to give back. Close waits for none. Deliveries that still
// wait for the broker fail, as do later ones, and neither uses up an attempt.
type Closer interface{ Close() }

// Address is an address of a sink. Its options have been checked for their names.
type Address struct {
	Scheme string
	Hosts  []string // at least one
	User   *url.Userinfo
	Path   string // without the first slash
	DryRun bool   // nothing is to be created

	Group string // who receives
	Log   zerolog.Logger

	options url.Values
	known   []Option
	errs    []error
}

var (
	hostAndPort = regexp.MustCompile(`^([\pL\pN._-]*|\[.+\])(:\d{0,5})?$`)
	// optionInPath matches options that lack their "?".
	optionInPath = regexp.MustCompile(`[&;].*=`)
	// plainValue is the value of an option that has nothing else stuck to it.
	plainValue = regexp.MustCompile(`^[\w.+-]{0,16}$`)
)

// parse reads an address of the scheme. It never quotes it, since it can contain a password. Logs
// show hosts and path, so parse refuses an address whose password may have slipped into them.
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
			if mistypedName.MatchString(name) && a.options.Get(name) != "" && !strings.Contains(u.RawQuery, "@") {
				shown = strconv.Quote(name)
			}
			return nil, fmt.Errorf("%s:// has no option %s: there are %s", a.Scheme, shown, strings.Join(names, ", "))
		}
	}
	return a, nil
}

// Text returns an option, or its default.
func (a *Address) Text(name string) string {
	if a.options.Has(name) {
		return a.options.Get(name)
	}
	i := slices.IndexFunc(a.known, func(o Option) bool { return o.Name == name })
	return a.known[i].Default
}

// Number returns an option that is a whole number and not negative. If its name ends in "-bytes",
// it can have a unit, as in 4MB.
func (a *Address) Number(name string) int {
	if size, err := values.Size(a.Text(name)); err == nil && strings.HasSuffix(name, "-bytes") {
		return size
	}
	n, err := strconv.ParseInt(a.Text(name), 10, 32)
	if err != nil || n < 0 {
		a.refuse(name, "a whole number")
	}
	return int(n)
}

// Yes returns an option that is true or false.
func (a *Address) Yes(name string) bool {
	yes, err := values.Bool(a.Text(name))
	if err != nil {
		a.refuse(name, "true or false")
	}
	return yes
}

// Choice returns an option that is one of some words.
func (a *Address) Choice(name string, words ...string) string {
	text := a.Text(name)
	if slices.Contains(words, text) {
		return text
	}
	text = values.Word(text)
	if !slices.Contains(words, text) {
		a.refuse(name, "one of "+strings.Join(words, ", "))
	}
	return text
}

func (a *Address) refuse(name, want string) {
	shown := notShown
	if value := a.Text(name); plainValue.MatchString(value) {
		shown = strconv.Quote(value)
	}
	a.errs = append(a.errs, fmt.Errorf("option %s: %s is not %s", name, shown, want))
}

// Err returns everything that was wrong with the options that have been read.
func (a *Address) Err() error { return errors.Join(a.errs...) }

// String returns the address without credentials and options.
func (a *Address) String() string { return a.servers() + "/" + a.Path }

// servers returns scheme and hosts. The path of a wrong address can be anything.
func (a *Address) servers() string { return a.Scheme + "://" + strings.Join(a.Hosts, ",") }
