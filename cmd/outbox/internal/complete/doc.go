// Package complete provides shell completion for values in the database, such as event ids and
// subscriber names.
package complete
