package sink

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"syscall"
)

// httpErrorPrefix matches the uninformative prefixes that net/http adds to its errors.
var httpErrorPrefix = regexp.MustCompile(`^((net/)?http: |HTTP/1\.x transport connection broken: )+`)

// describeTransportError rewrites the error of a request that got no response, so that it begins
// with the cause. It omits the URL, because errors are always shown with the subscriber's name.
func describeTransportError(err error) error {
	network, ok := errors.AsType[*net.OpError](err)
	dialing := ok && network.Op == "dial"
	if ok && network.Op == "proxyconnect" {
		return fmt.Errorf("%w; it was the proxy: check HTTP_PROXY and HTTPS_PROXY", describeTransportError(network.Err))
	}
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return fmt.Errorf("%s: DNS look-up of %s", lookup.Err, lookup.Name)
	}
	if certErr, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return errors.New(strings.TrimPrefix(certErr.Err.Error(), "x509: "))
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return errors.New("the receiver does not speak TLS: perhaps its address begins with http://")
	}
	if cause, ok := errors.AsType[syscall.Errno](err); ok && dialing {
		return cause
	}
	if dialing && network.Timeout() {
		return errors.New("no connection in time")
	}
	err = Broken(err)
	if text := httpErrorPrefix.ReplaceAllString(err.Error(), ""); text != err.Error() {
		return errors.New(text)
	}
	return err
}
