//go:build recipes

package orms

// The client that ent generates is not committed, so these imports keep its dependencies in go.mod.
// The build tag saves the linters from analyzing them.
import (
	_ "entgo.io/ent/dialect/sql/schema"
	_ "entgo.io/ent/dialect/sql/sqlgraph"
)
