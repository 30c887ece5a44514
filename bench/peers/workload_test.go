package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
)

// workload determines the data of an event, and what its handler does.
type workload int

const (
	// tiny events have 20 bytes of data.
	tiny workload = iota
	// typed events are orders of 1.5 kB, which the handler decodes into a struct.
	typed
	// transactional is typed with a handler that inserts one row, exactly once. An event counts as
	// handled when that row is committed.
	transactional
)

const (
	createLedger = "CREATE TABLE ledger (id bigserial PRIMARY KEY, event bigint)"
	insertEffect = "INSERT INTO ledger (event) VALUES ($1)"
	// servicePool is the size of a service's pool. Transactional handlers use half of it.
	servicePool = 8
)

// placedOrder is what publishers write.
type placedOrder struct {
	order
	Channel string `json:"channel"`
	Source  string `json:"source"`
}

// order is the part that handlers read. As in most services, it lacks some members of the data, and
// has a field that is zero.
type order struct {
	N     int         `json:"n"`
	Lines []orderLine `json:"lines"`
}

type orderLine struct {
	Product  string `json:"product_id"`
	Title    string `json:"title"`
	Quantity int    `json:"quantity"`
	Cents    int    `json:"unit_cents"`
	Discount int    `json:"discount"`
	Currency string `json:"currency"`
}

var orderLines = sync.OnceValue(func() (lines []orderLine) {
	for i := range 9 {
		title := "Article of the series " + uuid.NewString()[:13]
		lines = append(lines, orderLine{uuid.NewString(), title, i + 1, 1999 + 37*i, 0, "EUR"})
	}
	return lines
})

func newOrder(n int) placedOrder { return placedOrder{order{n, orderLines()}, "web", "checkout"} }

// tinyData returns the data of the tiny event n.
func tinyData(n int) string { return fmt.Sprintf("%018d", n) }

// encode returns the data of event n as JSON.
func (w workload) encode(n int) ([]byte, error) {
	if w == tiny {
		return json.Marshal(tinyData(n))
	}
	return json.Marshal(newOrder(n))
}

// decode is the inverse of encode.
func (w workload) decode(text []byte) (n int, err error) {
	if w != tiny {
		var o order
		err = json.Unmarshal(text, &o)
		return o.N, err
	}
	var data string
	err = json.Unmarshal(text, &data)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(data)
}

// setup is what a system needs to know when it is opened.
type setup struct {
	address  string
	work     workload
	types    int           // the number of event types, each with its own subscriber
	poolSize int32         // the size of the pool, if handlers are transactional
	groups   []string      // either only "", the library's default, or the names of groups
	migrated bool          // whether the schema and the groups exist already
	requests *atomic.Int64 // if not nil, counts the round trips on the pool's connections
	fanOut   bool          // whether all subscribers have the first event type
	oneBusy  bool          // whether all events have the first type
	begin    func()        // called when a handler of watermill-sql begins, long before its commit
	service  *service      // if not nil, provides the pool and the handlers of typed events
}

// typeOf returns the type of event n, from 0. The events of an aggregate have different types.
func (s setup) typeOf(n int) int {
	if s.oneBusy {
		return 0
	}
	return s.subscribedType((n + n/aggregates) % s.types)
}

// subscribedType returns the event type of a subscriber. Both count from 0.
func (s setup) subscribedType(subscriber int) int {
	if s.fanOut {
		return 0
	}
	return subscriber
}

// numbered returns the name of the ith event type, subscriber, kind or topic.
func numbered(name string, i int) string {
	if i == 0 {
		return name
	}
	return name + strconv.Itoa(i)
}

// newPool opens a pool of the given size. A size of 0 selects the default. In a service, it returns
// the service's pool instead.
func (s setup) newPool(ctx context.Context, connections int32) (*pgxpool.Pool, error) {
	if s.service != nil {
		return s.service.pool, nil
	}
	config, err := pgxpool.ParseConfig(s.address)
	if err != nil {
		return nil, err
	}
	if connections > 0 {
		config.MaxConns = connections
	}
	if s.requests != nil {
		dial := config.ConnConfig.DialFunc
		config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return countedConn{conn, s.requests}, nil
		}
	}
	return pgxpool.NewWithConfig(ctx, config)
}

// countedConn counts its writes. pgx writes once for each round trip.
type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}
