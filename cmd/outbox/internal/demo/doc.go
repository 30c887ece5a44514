// Package demo implements `outbox demo` and `outbox bench`, which both work in temporary databases.
// Their scenarios are in package shop, and in internal/lab/measure at the root of the repository.
package demo
