// Package orms has one program for each of sqlc, GORM, Bun, ent and a transaction in the context,
// and the tests that run them. docs/recipes/orms.md explains the programs. They form a separate
// module, so that no service inherits these libraries.
package orms
