package testdb

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"unsafe"

	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/migrations"
)

// Migrate creates a service's own tables in a database.
type Migrate func(ctx context.Context, databaseURL string) error

// template is a database that tests get copies of.
type template struct {
	once    sync.Once
	migrate Migrate // a reference that prevents reuse of the function's address
	name    string
	err     error
}

// template returns the name of the template for migrate, and creates it on first use. Templates are
// keyed by the function's address. Each instance of a closure that captures variables has its own
// address, and so its own template, since it may behave differently.
func (s *Server) template(ctx context.Context, migrate Migrate) (string, error) {
	address := *(*unsafe.Pointer)(unsafe.Pointer(&migrate))
	s.mu.Lock()
	made := s.templates[address]
	if made == nil {
		made = &template{migrate: migrate}
		s.templates[address] = made
	}
	s.mu.Unlock()
	made.once.Do(func() {
		// This error remains if migrate panics or exits the goroutine.
		made.err = errMigrateEnded
		made.name, made.err = s.makeTemplate(ctx, migrate)
	})
	return made.name, made.err
}

var errMigrateEnded = errors.New("the service's migrations panicked or ended the first test that ran them: see that test's failure")

// makeTemplate runs a service's migrations on a database that already has the outbox. If they fail,
// it retries on an empty database, because they may create the events schema or the outbox
// themselves.
func (s *Server) makeTemplate(ctx context.Context, migrate Migrate) (string, error) {
	if migrate == nil {
		return s.make(ctx, "template0", migrateOutbox)
	}
	outbox, err := s.template(ctx, nil)
	if err != nil {
		return "", err
	}
	name, afterOutbox := s.make(ctx, outbox, migrate)
	if afterOutbox == nil {
		return name, nil
	}

	migrated := false
	name, onEmpty := s.make(ctx, "template0", func(ctx context.Context, url string) error {
		if err := migrate(ctx, url); err != nil {
			return err
		}
		migrated = true
		return migrateOutbox(ctx, url)
	})
	switch {
	case onEmpty == nil:
		return name, nil
	case migrated:
		return "", fmt.Errorf("the service's migrations make an outbox that this version of the library cannot use: %w", onEmpty)
	case onEmpty.Error() == afterOutbox.Error():
		return "", fmt.Errorf("the service's migrations: %w", onEmpty)
	}
	// Only the service's authors know which of the two databases their migrations expect.
	return "", fmt.Errorf("the service's migrations fail\n  on an empty database: %w\n  on a database that has the outbox: %w", onEmpty, afterOutbox)
}

// migrateOutbox is migrations.Apply without its log lines, which are advice for an operator.
func migrateOutbox(ctx context.Context, databaseURL string) error {
	config, err := pgsession.ParseAddress(databaseURL)
	if err != nil {
		return err
	}
	quiet := migrations.WithWarnings(ctx, func(string) {})
	return migrations.Up(quiet, config.ConnConfig, nil)
}

// make copies a template and runs migrate on the copy. It then disallows connections, because
// PostgreSQL can only copy a database that has no sessions.
func (s *Server) make(ctx context.Context, from string, migrate Migrate) (string, error) {
	name, err := s.create(ctx, from)
	if err != nil {
		return "", err
	}
	err = migrate(ctx, s.url(name))
	if err == nil {
		err = s.disallowConnections(ctx, name)
	}
	if err != nil {
		return "", errors.Join(err, s.drop(ctx, name))
	}
	return name, nil
}

func (s *Server) disallowConnections(ctx context.Context, name string) error {
	c, err := s.open(ctx)
	if err != nil {
		return err
	}
	defer s.release(c)
	if _, err := c.Exec(ctx, "ALTER DATABASE "+name+" ALLOW_CONNECTIONS false"); err != nil {
		return err
	}
	return terminateSessions(ctx, c.Conn, name)
}
