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
