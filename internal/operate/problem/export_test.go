package problem

// Phrases returns the pieces of an error that a filter may quote.
var Phrases = phrases
