package handlertx

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// CheckStatements fails if the service's pool, or that of a transactional handler, prepares
// statements behind a pooler that loses them. servicePool may be nil. It cannot tell for a pool
// without two free connections, or for a custom Begin.
func (s *Subscribers) CheckStatements(ctx context.Context, servicePool *pgxpool.Pool) error {
	list := []database{pgxDatabase{servicePool}}
	for _, a := range s.all() {
		if !isCustom(a.handler.db) && !slices.Contains(list, a.handler.db) {
			list = append(list, a.handler.db)
		}
	}
	for _, db := range list {
		if err := probeStatements(ctx, db); errtext.LostStatement(err) {
			return fmt.Errorf("the pooler loses prepared statements, so the queries of handlers would fail: "+
				"add %s to the URL of your pool", errtext.WithoutStatements)
		}
	}
	return nil
}

// probeStatements runs a new statement on two connections in turn. pgx names a statement after its
// text. So a transaction pooler either prepares that name twice in one session, or runs it in a
// session that lacks it.
func probeStatements(ctx context.Context, db database) (err error) {
	defer func() { _ = recover() }() // A hook of the service may expect the context of a call.
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	statement := "SELECT $1::int -- " + rand.Text()
	var runs []func() error
	for range 2 {
		switch db := db.(type) {
		case pgxDatabase:
			pool, _ := db.db.(*pgxpool.Pool)
			if pool == nil || pool.Stat().MaxConns() < 2 {
				return nil
			}
			conn, err := pgsession.Acquire(ctx, pool)
			if err != nil {
				return err
			}
			defer conn.Release()
			runs = append(runs, func() error { return conn.QueryRow(ctx, statement, 1).Scan(new(int)) })
		case sqlDatabase:
			conn, err := db.db.Conn(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()
			runs = append(runs, func() error { return conn.QueryRowContext(ctx, statement, 1).Scan(new(int)) })
		}
	}
	return errors.Join(runs[0](), runs[0](), runs[1](), runs[0]())
}
