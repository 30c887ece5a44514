// Package manual has the address of the documentation, for messages and help texts. Their readers
// have no copy of the repository.
package manual

import "regexp"

// URL is the folder of the pages. Append a page's file name, and an anchor if there is one.
//
// Put no punctuation directly after the result, because terminals would make it part of the link.
// If callers can append to a message, as they can to an error, end it with words instead of a URL.
const URL = SourceURL + "docs/"

// SourceURL is the top folder of the repository, for files that are not pages.
const SourceURL = "https://github.com/outbox/outbox/blob/main/"

// Link matches the URL of a page, with its anchor. The length is bounded, because displays keep a
// link whole, and a user's text can imitate one.
var Link = regexp.MustCompile(regexp.QuoteMeta(URL) + `[\w/-]{1,40}\.md(?:#[\w-]{1,60})?`)
