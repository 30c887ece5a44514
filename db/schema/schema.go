// Package schema holds the current schema as SQL, with one file for each topic. Begin with
// 01_overview.sql. The package is internal to this module: `outbox migrate sql` prints the SQL.
package schema

import "embed"

// Files create the schema if they run in the order of their names.
//
//go:embed *.sql
var Files embed.FS
