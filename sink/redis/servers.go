package redis

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	client "github.com/redis/go-redis/v9"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/sink"
)

// servers makes the client that fits an address: for one server, a cluster, or Sentinel.
type servers struct {
	options func() *client.UniversalOptions
	sends   bool // the connections are a sink's
	log     zerolog.Logger

	// open ends with close. That interrupts the clients that are not current: one that is still
	// connecting, and those that were replaced while they were in use.
	open   context.Context
	cancel context.CancelFunc

	mu       sync.Mutex
	current  *connection // nil: the next call connects
	failed   error       // of the last attempt to connect
	failedAt time.Time
	evicting string // the policy that the last connection found, if it can delete streams
}

// connection is a client with its pool.
type connection struct {
	client.UniversalClient
	cluster  *client.ClusterClient // the same client; nil: the server is in no cluster
	replica  bool
	eviction eviction
	users    sync.WaitGroup
}

func newServers(a *sink.Address, configure func(*client.UniversalOptions)) (*servers, error) {
	database, err := strconv.Atoi(cmp.Or(a.Path, "0"))
	if err != nil {
		return nil, errors.New("the path is the number of the database, such as /0")
	}
	common := client.UniversalOptions{
		MasterName: a.Text("primary"), DB: database,
		DialTimeout: answerWithin, ReadTimeout: answerWithin, WriteTimeout: answerWithin,
		MaxRetries: -1, // the client would send again what has been carried out
		PoolSize:   poolSize, DialerRetries: 1, DisableIdentity: true,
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
	open, cancel := context.WithCancel(context.Background())
	log := a.Log.With().Stringer("address", a).Logger()
	return &servers{sends: a.Group == "", log: log, open: open, cancel: cancel, options: func() *client.UniversalOptions {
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
	}}, nil
}

// nameConnections names each connection where the server allows that. With the option ClientName,
// the client would give up a connection whose server forbids the command CLIENT.
func nameConnections(opts *client.UniversalOptions) {
	if opts.ClientName != "" {
		return
	}
	then := opts.OnConnect
	opts.OnConnect = func(ctx context.Context, conn *client.Conn) error {
		err := conn.ClientSetName(ctx, "outbox").Err()
		switch {
		case err != nil && !answered(err):
			return err
		case then != nil:
			return then(ctx, conn)
		}
		return nil
	}
}

// take returns the connection, which the caller must release.
func (s *servers) take(ctx context.Context) (*connection, error) {
	asked := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.open.Err() != nil:
		return nil, client.ErrClosed
	case s.current != nil:
	case s.failedAt.After(asked): // while this call waited for the lock
		return nil, s.failed
	default:
		s.current, s.failed = s.connect(ctx)
		if s.failed != nil {
			s.failedAt = time.Now()
			return nil, s.failed
		}
		s.warnOfEviction(ctx, s.current)
	}
	s.current.users.Add(1)
	return s.current, nil
}

// warnOfEviction asks a new connection for its policy, and logs one that can delete streams. The
// caller holds the lock.
func (s *servers) warnOfEviction(ctx context.Context, c *connection) {
	unwatch := s.interruptOnClose(c)
	defer unwatch()
	c.eviction = askEviction(ctx, c)
	policy := c.eviction.policy
	if policy != "" && policy != s.evicting {
		s.log.Warn().Str("policy", policy).
			Msg("streams_evictable: when its memory is full, Redis deletes whole streams with their unread events; set maxmemory-policy to noeviction")
	}
	s.evicting = policy
}

// release ends a use of a connection. After a failure the next call gets a new one: the address
// may lead to another primary now, or a file may have a new password or certificate.
func (s *servers) release(c *connection, failed bool) {
	c.users.Done()
	if !failed {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == c {
		s.current = nil
		go func() {
			unwatch := s.interruptOnClose(c)
			defer unwatch()
			c.users.Wait()
			_ = c.Close()
		}()
	}
}

func (s *servers) close() {
	s.cancel() // before the lock, which a call holds while it connects
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != nil {
		_ = s.current.Close()
	}
}

// interruptOnClose closes a client if the sink is closed before unwatch is called. Nothing else
// interrupts a command that waits for its answer: the client ignores the command's context then.
func (s *servers) interruptOnClose(c io.Closer) (unwatch func() bool) {
	return context.AfterFunc(s.open, func() { _ = c.Close() })
}

// connect asks the first server that answers what kind it is.
func (s *servers) connect(ctx context.Context) (_ *connection, err error) {
	opts := s.options()
	if opts.MasterName != "" {
		primary := client.NewFailoverClient(opts.Failover())
		unwatch := s.interruptOnClose(primary)
		defer unwatch()
		if err := s.checkMulti(ctx, primary); err != nil {
			_ = primary.Close()
			return nil, err
		}
		return &connection{UniversalClient: primary}, nil
	}
	for _, address := range opts.Addrs {
		one := opts.Simple()
		one.Addr = address
		server := client.NewClient(one)
		unwatch := s.interruptOnClose(server)
		defer unwatch()
		hello := client.NewMapStringInterfaceCmd(ctx, "hello") // unlike INFO, it needs no permission
		err = server.Process(ctx, hello)
		if len(opts.Addrs) == 1 && answered(err) {
			err = nil // old servers and proxies lack HELLO, and other errors come again
		}
		mode := hello.Val()["mode"]
		if err == nil && mode != "sentinel" {
			err = s.checkMulti(ctx, server)
		}
		if err == nil && mode != "cluster" && mode != "sentinel" && len(opts.Addrs) == 1 {
			return &connection{UniversalClient: server, replica: hello.Val()["role"] == "replica"}, nil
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

// checkMulti returns an error if the server refuses a sink's MULTI. The client sends the commands
// behind it without waiting. So the server would add the entries, again at each failed attempt.
func (s *servers) checkMulti(ctx context.Context, server *client.Client) error {
	if !s.sends {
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

// answered reports whether an error is the server's.
func answered(err error) bool {
	_, ok := errors.AsType[client.Error](err)
	return ok
}
