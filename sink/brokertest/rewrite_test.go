package brokertest

import (
	"net"
	"strings"
)

// rewriter is a dialer whose connections replace strings in the client's requests with others of
// the same length. It makes a real server reject a request the way another version would.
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

// rewrittenAnswers replaces strings in a server's answers with others of the same length.
type rewrittenAnswers rewritten

func (c rewrittenAnswers) Read(data []byte) (int, error) {
	n, err := c.Conn.Read(data)
	return copy(data, c.replacer.Replace(string(data[:n]))), err
}
