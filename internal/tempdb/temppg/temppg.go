// Package temppg runs a private, temporary PostgreSQL server for the demo, tests and benchmarks. It
// finds or downloads the server programs, and starts them on a socket that only this user can
// reach. It leaves nothing behind, however the process ends.
//
// A small shell process, the watchdog, is the parent of initdb and postgres. It reads from a pipe
// whose other end only this process holds. The pipe closes when this process ends, even by kill -9.
// Then the watchdog stops the server and removes its folder. It runs in a session of its own, so
// Ctrl-C in a terminal does not reach the server while the program still uses it.
//
// PostgreSQL refuses to run as root. If root starts it, the watchdog and the server run as an
// unprivileged user: see [Start].
package temppg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"sync"
)

// Options configures [Start]. The zero value is a server for tests.
type Options struct {
	// Settings are written to postgresql.conf. They override the defaults of this package.
	Settings map[string]string
	// Durable keeps fsync and full_page_writes on. They are off by default: then a crash of the
	// machine can damage the data, but a crash of the server cannot.
	Durable bool
	// Progress is called with one line before a step that can take long, such as a download.
	Progress func(string)
	// RemoveDownload removes the programs with the server, if Start had to download them. By
	// default they stay in the cache folder for the next start.
	RemoveDownload bool
	// CacheInitdb keeps the output of initdb in the cache folder, and copies it from there for
	// later servers. That saves most of the time of a start. The copies share one system
	// identifier.
	CacheInitdb bool
	// Instead says how a user can select a running server, such as "set X to its URL". Each error
	// of Start ends with it, unless ctx was cancelled.
	Instead string
	// Major, if not 0, replaces OUTBOX_PG_VERSION. It may name a version that Outbox refuses.
	Major int
	// Folder is the parent of the server's folder. It must be short, because a socket path is
	// limited to about 100 bytes. Defaults to /tmp.
	Folder string
}

// Server is a running temporary server. Its methods are safe for concurrent use.
type Server struct {
	bin      binaries
	folder   string
	port     string // part of the socket's file name
	watchdog *watchdog
	stop     func() error
}

// Start makes a database cluster in a new folder and starts a server on it. The server's superuser
// is "postgres", without a password.
//
// These environment variables choose the programs and the user:
//
//   - OUTBOX_PG_BINDIR: the folder with initdb and postgres; nothing else is considered.
//   - OUTBOX_PG_VERSION: the major version, for example 18. Defaults to the newest installed one.
//   - OUTBOX_PG_USER: the user that the server runs as if this process is root. Defaults to the
//     first of postgres, nobody, daemon that exists. It must be able to read the programs.
//
// If no version that fits is installed, micromamba, mamba or conda downloads one from conda-forge.
// Otherwise, on Debian and Ubuntu, Start downloads the distribution's packages and unpacks them. If
// that fails too, the error says what to install. Start never installs system packages.
func Start(ctx context.Context, o Options) (*Server, error) {
	s, err := launch(ctx, o)
	if err != nil && o.Instead != "" && !errors.Is(err, context.Canceled) {
		return nil, fmt.Errorf("%w; to use a running server instead, %s", err, o.Instead)
	}
	return s, err
}

func launch(ctx context.Context, o Options) (*Server, error) {
	s, err := prepare(ctx, o)
	if err != nil {
		return nil, fmt.Errorf("temporary PostgreSQL: %w", err)
	}
	if err := s.Resume(ctx); err != nil {
		return nil, errors.Join(err, s.Stop())
	}
	return s, nil
}

// prepare does everything up to the start of the server process.
func prepare(ctx context.Context, o Options) (*Server, error) {
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	o.Folder = cmp.Or(o.Folder, "/tmp")
	as, err := serverAccount()
	if err != nil {
		return nil, err
	}
	h := thisHost(as, o.Progress)
	h.major = o.Major
	if o.RemoveDownload {
		h.singleUseFolder = o.Folder
	}
	bin, err := h.find(ctx)
	if err != nil {
		return nil, err
	}
	if o.CacheInitdb {
		bin.initdbCache = h.initdbCache(bin)
	}
	w, folder, err := startWatchdog(ctx, as, bin, o.Folder, o.conf())
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(bin.download))
	}
	s := &Server{bin: bin, folder: folder, port: cmp.Or(o.Settings["port"], "5432"), watchdog: w}
	s.stop = sync.OnceValue(s.end)
	return s, nil
}

// URL returns the superuser's connection URL for a database, over the Unix socket. It works with
// pgx, lib/pq and libpq (psql), while package shellenv hides the variables that it cannot override.
func (s *Server) URL(database string) string {
	q := url.Values{"host": {s.folder}, "port": {s.port}, "sslmode": {"disable"}}
	return (&url.URL{Scheme: "postgres", User: url.User("postgres"), Path: "/" + database, RawQuery: q.Encode()}).String()
}

// DataDir returns the server's data directory.
func (s *Server) DataDir() string { return filepath.Join(s.folder, "data") }

// Mode is a way to stop a server; see the manual page of pg_ctl.
type Mode string

const (
	// Fast terminates all sessions, writes a checkpoint and stops.
	Fast Mode = "fast"
	// Immediate stops without a checkpoint: the next start recovers from the log.
	Immediate Mode = "immediate"
)

// Halt stops the server process and waits for it to exit. The data is kept for [Server.Resume].
func (s *Server) Halt(ctx context.Context, mode Mode) error {
	if err := s.watchdog.ask(ctx, "halt "+string(mode)); err != nil {
		return fmt.Errorf("halt temporary PostgreSQL: %w", err)
	}
	return nil
}

// Resume starts a halted server on the same address, and waits until it accepts connections.
func (s *Server) Resume(ctx context.Context) error {
	if err := s.watchdog.ask(ctx, "start"); err != nil {
		return fmt.Errorf("start temporary PostgreSQL %s in %s: %w%s", s.bin.version, s.folder, err, tail(filepath.Join(s.folder, "server.log")))
	}
	return nil
}

// Restart calls [Server.Halt] and then [Server.Resume].
func (s *Server) Restart(ctx context.Context, mode Mode) error {
	if err := s.Halt(ctx, mode); err != nil {
		return err
	}
	return s.Resume(ctx)
}

// Stop stops the server and removes its folder. Further calls return the first result.
func (s *Server) Stop() error { return s.stop() }

func (s *Server) end() error {
	if err := s.watchdog.end(); err != nil {
		return fmt.Errorf("stop temporary PostgreSQL: %w", err)
	}
	if _, err := os.Stat(s.folder); !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("stop temporary PostgreSQL: folder %s is left over", s.folder)
	}
	return nil
}
