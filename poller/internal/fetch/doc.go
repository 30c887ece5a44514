// Package fetch reads events from the database.
package fetch
