package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	client "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/sink"
)

// connector creates the right kind of client for an address (single server, cluster or Sentinel),
// and replaces the client after a failure.
type connector struct {
	options  func() *client.UniversalOptions
	isSink   bool // false for a source
	replicas *int // the option replicas, or nil

	// lifetime is canceled by close. That interrupts the clients other than current: one that is
	// still connecting, and those that were replaced while in use.
	lifetime context.Context
	cancel   context.CancelFunc

	mu         sync.Mutex
	current    *connection // nil if the next acquire must connect
	connectErr error       // the result of the last attempt to connect
	failedAt   time.Time
}

// connection is a go-redis client, which has its own pool of sockets. Deliveries share it.
type connection struct {
	client.UniversalClient
	survey // taken by a sink when it connects

	cluster   *client.ClusterClient // the same client in a cluster, and nil otherwise
	isReplica bool
	users     sync.WaitGroup
}

// eachPrimary calls do for the only server, or concurrently for all primaries of a cluster.
func (c *connection) eachPrimary(ctx context.Context, do func(context.Context, *client.Client) error) error {
	if c.cluster == nil {
		return do(ctx, c.UniversalClient.(*client.Client))
	}
	return c.cluster.ForEachMaster(ctx, do)
}

// primaryOf returns the server that takes the writes to a stream.
func (c *connection) primaryOf(ctx context.Context, stream string) (*client.Client, error) {
	if c.cluster == nil {
		return c.UniversalClient.(*client.Client), nil
	}
	return c.cluster.MasterForKey(ctx, stream)
}

func newConnector(a *sink.Address, configure func(*client.UniversalOptions)) (*connector, error) {
	database, err := strconv.Atoi(cmp.Or(a.Path, "0"))
	if err != nil {
		return nil, errors.New("the path must be the number of the database, such as /0")
	}
	common := client.UniversalOptions{
		MasterName:      a.Text("primary"),
		DB:              database,
		DialTimeout:     responseTimeout,
		ReadTimeout:     responseTimeout,
		WriteTimeout:    responseTimeout,
		MaxRetries:      -1, // a retry could repeat a command that the server has executed
		PoolSize:        poolSize,
		DialerRetries:   1,
		DisableIdentity: true,
	}

	port := ":6379"
	if common.MasterName != "" {
		port = ":26379"
	} else if a.Text("sentinel-password-file") != "" {
		return nil, errors.New("option sentinel-password-file needs the option primary")
	}
	for _, host := range a.Hosts {
		if _, _, err := net.SplitHostPort(host); err != nil {
			host += port
		}
		common.Addrs = append(common.Addrs, host)
	}

	credentials := a.FreshCredentials()
	config := a.FreshTLS("rediss")
	sentinelPassword := a.FreshSecret("sentinel-password-file")
	options := func() *client.UniversalOptions {
		opts := common
		opts.Username, opts.Password = credentials()
		opts.SentinelPassword = sentinelPassword()
		if config != nil {
			opts.TLSConfig = config()
		}
		if configure != nil {
			configure(&opts)
		}
		nameConnections(&opts)
		return &opts
	}

	lifetime, cancel := context.WithCancel(context.Background())
	cn := &connector{options: options, isSink: a.Group == "", lifetime: lifetime, cancel: cancel}
	if a.Has("replicas") {
		cn.replicas = new(a.Number("replicas"))
	}
	return cn, nil
}

// nameConnections names each connection "outbox" if the server allows that. The option ClientName
// is not used, because it fails the connection if the server forbids the command CLIENT.
func nameConnections(opts *client.UniversalOptions) {
	if opts.ClientName != "" {
		return
	}
	userHook := opts.OnConnect
	opts.OnConnect = func(ctx context.Context, conn *client.Conn) error {
		err := conn.ClientSetName(ctx, "outbox").Err()
		switch {
		case err != nil && !isServerError(err):
			return err
		case userHook != nil:
			return userHook(ctx, conn)
		}
		return nil
	}
}

// acquire returns the current connection, and connects if there is none. The caller must release
// it.
func (cn *connector) acquire(ctx context.Context) (*connection, error) {
	calledAt := time.Now()
	cn.mu.Lock()
	defer cn.mu.Unlock()
	switch {
	case cn.lifetime.Err() != nil:
		return nil, client.ErrClosed
	case cn.current != nil:
	case cn.failedAt.After(calledAt): // another call failed while this one waited for the lock
		return nil, cn.connectErr
	default:
		cn.current, cn.connectErr = cn.connectSafely(ctx)
		if cn.connectErr != nil {
			cn.failedAt = time.Now()
			return nil, cn.connectErr
		}
	}
	cn.current.users.Add(1)
	return cn.current, nil
}

// connectSafely connects. For a sink, it returns an error if the servers could evict events
// that they have confirmed. A source reads from any server, because that saves the events.
func (cn *connector) connectSafely(ctx context.Context) (*connection, error) {
	c, err := cn.connect(ctx)
	if err != nil || !cn.isSink {
		return c, err
	}
	unwatch := cn.interruptOnClose(c)
	defer unwatch()
	c.survey = cn.takeSurvey(ctx, c)
	if c.evictingPolicy != "" {
		_ = c.Close()
		return nil, fmt.Errorf("with maxmemory-policy %s, a full Redis can delete streams with their unread events: set it to noeviction, or turn off the service's eviction or cache mode", c.evictingPolicy)
	}
	go cn.watch(c)
	return c, nil
}

// release ends one use of c. If failed is true, it retires c, because the primary, the password or
// the certificate may have changed.
func (cn *connector) release(c *connection, failed bool) {
	c.users.Done()
	if failed {
		cn.retire(c)
	}
}

func (cn *connector) isCurrent(c *connection) bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	return cn.current == c
}

// retire makes the next acquire reconnect. c is closed once its last user releases it.
func (cn *connector) retire(c *connection) {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	if cn.current == c {
		cn.current = nil
		go func() {
			unwatch := cn.interruptOnClose(c)
			defer unwatch()
			c.users.Wait()
			_ = c.Close()
		}()
	}
}

func (cn *connector) close() {
	cn.cancel() // interrupts an attempt to connect, which holds the lock
	cn.mu.Lock()
	defer cn.mu.Unlock()
	if cn.current != nil {
		_ = cn.current.Close()
	}
}

// interruptOnClose closes a client if the sink is closed before unwatch is called. Nothing else
// interrupts a command that waits for its answer: the client ignores the command's context then.
func (cn *connector) interruptOnClose(c io.Closer) (unwatch func() bool) {
	return context.AfterFunc(cn.lifetime, func() { _ = c.Close() })
}

// connect creates a client. Unless Sentinel is configured, it asks the first reachable server
// whether it is part of a cluster.
func (cn *connector) connect(ctx context.Context) (_ *connection, err error) {
	opts := cn.options()
	if opts.MasterName != "" {
		primary := client.NewFailoverClient(opts.Failover())
		unwatch := cn.interruptOnClose(primary)
		defer unwatch()
		err := primary.Do(ctx, "hello").Err()
		if errors.Is(err, client.Nil) { // the client reports the sentinels as unreachable
			err = errors.New("the sentinels know no primary called " + opts.MasterName)
		} else if err == nil || isServerError(err) {
			err = cn.checkMulti(ctx, primary)
		}
		if err != nil {
			_ = primary.Close()
			return nil, err
		}
		return &connection{UniversalClient: primary}, nil
	}

	for _, address := range opts.Addrs {
		one := opts.Simple()
		one.Addr = address
		server := client.NewClient(one)
		unwatch := cn.interruptOnClose(server)
		defer unwatch()

		// Unlike INFO, HELLO needs no permission.
		hello := client.NewMapStringInterfaceCmd(ctx, "hello")
		err = server.Process(ctx, hello)
		if len(opts.Addrs) == 1 && isServerError(err) {
			err = nil // old servers and proxies do not know HELLO; any other error will recur
		}
		mode := hello.Val()["mode"]
		if err == nil && mode != "sentinel" {
			err = cn.checkMulti(ctx, server)
		}
		if err == nil && mode != "cluster" && mode != "sentinel" && len(opts.Addrs) == 1 {
			return &connection{UniversalClient: server, isReplica: hello.Val()["role"] == "replica"}, nil
		}

		_ = server.Close()
		switch {
		case err != nil:
			continue
		case mode == "sentinel":
			return nil, errors.New("the server is a sentinel: name the primary, such as by ?primary=mymaster")
		case mode != "cluster":
			return nil, errors.New("only one host is possible, except for a cluster or with the option primary")
		case opts.DB != 0:
			return nil, errors.New("a cluster has only the database 0")
		}
		cluster := client.NewClusterClient(opts.Cluster())
		return &connection{UniversalClient: cluster, cluster: cluster}, nil
	}
	return nil, err
}

// checkMulti returns an error if the server forbids a sink to use MULTI. The client pipelines the
// commands that follow MULTI, so such a server would add the entries anyway, at each failed
// attempt.
func (cn *connector) checkMulti(ctx context.Context, server *client.Client) error {
	if !cn.isSink {
		return nil
	}
	empty := server.Pipeline()
	multi := empty.Do(ctx, "multi")
	empty.Do(ctx, "exec")
	_, err := empty.Exec(ctx)
	if multi.Val() == nil {
		return err
	}
	return nil
}

// isServerError reports whether err is a reply from Redis, as opposed to a network or client error.
func isServerError(err error) bool {
	_, ok := errors.AsType[client.Error](err)
	return ok
}
