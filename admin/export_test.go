package admin

// FindInPages is [FindOldest] with a size of its pages.
var FindInPages = findInPages

// Phrases returns the pieces of an error that a filter may quote.
var Phrases = phrases
