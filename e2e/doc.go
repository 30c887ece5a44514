// Package e2e holds the tests of the whole product, which use only its public API.
package e2e
