// Package schema declares the entities from which ent generates its client.
package schema

import (
	"entgo.io/ent"
	"entgo.io/ent/schema/field"
)

type Order struct{ ent.Schema }

func (Order) Fields() []ent.Field { return []ent.Field{field.Int64("total")} }

type Invoice struct{ ent.Schema }

func (Invoice) Fields() []ent.Field { return []ent.Field{field.Int64("order_id")} }
