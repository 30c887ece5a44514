package testdb

import (
	"context"
	"errors"
	"sync"
	"unsafe"

	"github.com/outbox/outbox/migrations"
)

// Migrate makes a service's own tables in a database.
type Migrate func(ctx context.Context, databaseURL string) error

// template is a database that tests get copies of.
type template struct {
	once    sync.Once
	migrate Migrate // keeps its address from being used again
	name    string
	err     error
}

// template returns the name of the template for a function, which is made at the first call. A
// function that captures variables can do something else each time, and has a new address each
// time: it gets a new template.
func (s *Server) template(ctx context.Context, migrate Migrate) (string, error) {
	address := *(*unsafe.Pointer)(unsafe.Pointer(&migrate))
	s.mu.Lock()
	made := s.templates[address]
	if made == nil {
		made = &template{migrate: migrate}
		s.templates[address] = made
	}
	s.mu.Unlock()
	made.once.Do(func() { made.name, made.err = s.makeTemplate(ctx, migrate) })
	return made.name, made.err
}

func (s *Server) makeTemplate(ctx context.Context, migrate Migrate) (string, error) {
	if migrate == nil {
		return s.make(ctx, "template0", migrations.Apply)
	}
	outbox, err := s.template(ctx, nil)
	if err != nil {
		return "", err
	}
	name, err := s.make(ctx, outbox, migrate)
	if err == nil {
		return name, nil
	}
	// Perhaps the service's own migrations make the outbox: see "Another migration tool" in
	// docs/schema.md.
	name, err2 := s.make(ctx, "template0", func(ctx context.Context, url string) error {
		return errors.Join(migrate(ctx, url), migrations.Apply(ctx, url))
	})
	if err2 != nil {
		return "", err
	}
	return name, nil
}

// make copies a template, and lets migrate change the copy. Nobody can connect to it afterwards:
// PostgreSQL copies only databases without sessions.
func (s *Server) make(ctx context.Context, from string, migrate Migrate) (string, error) {
	name, err := s.create(ctx, from)
	if err != nil {
		return "", err
	}
	err = migrate(ctx, s.url(name))
	if err == nil {
		err = s.lock(ctx, name)
	}
	if err != nil {
		return "", errors.Join(err, s.drop(ctx, name))
	}
	return name, nil
}

func (s *Server) lock(ctx context.Context, name string) error {
	c, err := s.open(ctx)
	if err != nil {
		return err
	}
	defer s.release(c)
	if _, err := c.Exec(ctx, "ALTER DATABASE "+name+" ALLOW_CONNECTIONS false"); err != nil {
		return err
	}
	return end(ctx, c.Conn, name)
}
