package admin

// FindInPages is [FindOldest] with a size of its pages.
var FindInPages = findInPages
