// Package tooltest runs the SQL of `outbox migrate sql` with the tools that teams use: goose,
// golang-migrate, sqlc, Alembic, Django, Flyway and Liquibase. It is a module of its own, so that
// no service inherits them. Run it with `.ci/full migrators`.
package tooltest
