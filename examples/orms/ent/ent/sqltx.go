//go:build entclient

package ent

import (
	"database/sql"
	"database/sql/driver"
	"fmt"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
)

// SQLTx returns the database/sql transaction that tx wraps.
//
// It reads unexported fields of the generated code. If a later version of ent renames them, this
// file no longer compiles and you have to adapt it.
//
// A driver wrapper may need its own case. SQLTx handles client.Debug(). If another wrapper has its
// own transaction type, the error names that type.
//
// The feature flag sql/execquery is not a substitute for SQLTx. It adds ExecContext and
// QueryContext to ent.Tx, but Outbox needs QueryRowContext.
func (tx *Tx) SQLTx() (*sql.Tx, error) {
	var inner driver.Tx = tx.driver.(*txDriver)
	for {
		switch layer := inner.(type) {
		case *txDriver:
			inner = layer.tx
		case *dialect.DebugTx:
			inner = layer.Tx
		case *entsql.Tx:
			inner = layer.Tx
		case *sql.Tx:
			return layer, nil
		default:
			return nil, fmt.Errorf("cannot unwrap a transaction of type %T", inner)
		}
	}
}

// WithSQLTx returns a client that has the hooks and interceptors of c, and runs its statements in
// tx. It leaves the commit to the owner of tx.
//
// A client from NewClient is no substitute. It begins a transaction for UpdateOne and for writes
// with edges, which panics if its connection is already a transaction.
func (c *Client) WithSQLTx(tx *sql.Tx) *Client {
	client := &Client{config: c.config}
	client.driver = &txDriver{drv: c.driver, tx: &entsql.Tx{Conn: entsql.Conn{ExecQuerier: tx}, Tx: tx}}
	client.init()
	return client
}
