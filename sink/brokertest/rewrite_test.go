package brokertest

import (
	"net"
	"strings"
)

// rewriter is a dialer whose connections replace texts in what the client writes, by others of the
// same length. So a real server refuses a request for the same reason as another version would.
type rewriter struct{ *strings.Replacer }

func (r rewriter) Dial(network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	if err != nil {
		return nil, err
	}
	return rewritten{conn, r.Replacer}, nil
}

type rewritten struct {
	net.Conn
	replacer *strings.Replacer
}

func (c rewritten) Write(data []byte) (int, error) {
	return c.Conn.Write([]byte(c.replacer.Replace(string(data))))
}
