// Package catalogue implements `outbox catalogue`, which documents event types and finds changes
// that break subscribers. The public package of the same name does the work.
package catalogue
