// Package demo implements `outbox demo` and `outbox bench`, which both work in temporary databases.
// Their scenarios are in internal/demo and internal/lab/measure at the root of the repository.
package demo
