package rabbitmq

import (
	"fmt"
	"net"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// channel is an AMQP channel with publisher confirms. It tracks the messages that the broker
// returned as unroutable, and the reason why the channel was closed.
type channel struct {
	*amqp.Channel
	queries chan returnQuery
	ended   chan struct{}
	reason  error // set before ended is closed
}

// returnQuery asks the listen goroutine whether the broker returned a message.
type returnQuery struct {
	id     string
	reason chan string // receives the broker's reason, or "" if the message was not returned
}

func openChannel(conn *amqp.Connection) (*channel, error) {
	opened, err := conn.Channel()
	if err != nil {
		return nil, err
	}
	c := &channel{
		Channel: opened,
		queries: make(chan returnQuery),
		ended:   make(chan struct{}),
		reason:  net.ErrClosed,
	}
	returned := c.NotifyReturn(make(chan amqp.Return))
	closed := c.NotifyClose(make(chan *amqp.Error, 1))
	go c.listen(returned, closed)
	return c, c.Confirm(false)
}

// listen records returned messages and serves queries until the channel closes. The broker returns
// a message before it confirms it, so a query after the confirmation is reliable.
func (c *channel) listen(returned <-chan amqp.Return, closed <-chan *amqp.Error) {
	defer close(c.ended)
	reasons := make(map[string]string)
	for {
		select {
		case r, open := <-returned:
			if !open {
				if reason := <-closed; reason != nil {
					c.reason = reason
				}
				return
			}
			reasons[r.MessageId] = fmt.Sprintf("%d %s", r.ReplyCode, r.ReplyText)
		case q := <-c.queries:
			q.reason <- reasons[q.id]
			delete(reasons, q.id)
		}
	}
}

// returnReason returns the reason why a confirmed message was unroutable, or "" if it reached a
// queue. known is false if the channel has closed.
func (c *channel) returnReason(id string) (reason string, known bool) {
	q := returnQuery{id, make(chan string, 1)}
	select {
	case c.queries <- q:
		return <-q.reason, true
	case <-c.ended:
		return "", false
	}
}

// closeReason returns the error that closed the channel. Call it only on a closed channel.
func (c *channel) closeReason() error {
	select {
	case <-c.ended:
		return c.reason
	case <-time.After(responseTimeout): // the client is still waiting for an unresponsive broker
		return net.ErrClosed
	}
}
