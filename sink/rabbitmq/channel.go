package rabbitmq

import (
	"fmt"
	"net"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// channel is an AMQP channel with confirmations. It knows which messages no queue has got, and why
// it has ended.
type channel struct {
	*amqp.Channel
	asked  chan question
	ended  chan struct{}
	reason error // set before ended is closed
}

// question asks whether a message was returned.
type question struct {
	id     string
	answer chan string // why; empty: it was not
}

func openChannel(conn *amqp.Connection) (*channel, error) {
	opened, err := conn.Channel()
	if err != nil {
		return nil, err
	}
	c := &channel{Channel: opened, asked: make(chan question), ended: make(chan struct{}), reason: net.ErrClosed}
	go c.listen(c.NotifyReturn(make(chan amqp.Return)), c.NotifyClose(make(chan *amqp.Error, 1)))
	return c, c.Confirm(false)
}

// listen notes which messages were returned. Each comes before its confirmation.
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
		case q := <-c.asked:
			q.answer <- reasons[q.id]
			delete(reasons, q.id)
		}
	}
}

// whyReturned returns "" for a confirmed message that a queue has got. After the end of the channel
// that is not known.
func (c *channel) whyReturned(id string) (reason string, known bool) {
	q := question{id, make(chan string, 1)}
	select {
	case c.asked <- q:
		return <-q.answer, true
	case <-c.ended:
		return "", false
	}
}

// whyClosed returns the reason for which a closed channel has ended.
func (c *channel) whyClosed() error {
	select {
	case <-c.ended:
		return c.reason
	case <-time.After(answerWithin): // the client still takes leave of a silent broker
		return net.ErrClosed
	}
}
