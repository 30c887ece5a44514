// Package manual has the address of the documentation, for messages and help texts. Their readers
// have no copy of the repository.
package manual

import (
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/release"
)

const files = "https://github.com/outbox/outbox/blob/"

// URL is the folder of this release's pages. Append a page's file name, and an anchor if there is
// one.
//
// Put no punctuation directly after the result, because terminals would make it part of the link.
// If callers can append to a message, as they can to an error, end it with words instead of a URL.
var URL = files + revisionOf(release.Version) + "/docs/"

// These folders of the branch main are for the SQL that users store as a migration, which must be
// the same whichever release has printed it.
const (
	Main     = files + "main/"
	MainDocs = Main + "docs/"
)

// Link matches the URL of a page, with its anchor. The length is bounded, because displays keep a
// link whole, and a user's text can imitate one.
var Link = regexp.MustCompile(regexp.QuoteMeta(URL) + `[\w/-]{1,40}\.md(?:#[\w-]{1,60})?`)

// revisionOf returns the commit or the tag that a version names. A build with changes has neither.
func revisionOf(version string) string {
	commit := regexp.MustCompile(`(?:^|\d{14}-|-\d+-g)([0-9a-f]{7,40})$`).FindStringSubmatch(version)
	switch {
	case commit != nil:
		return commit[1]
	case strings.HasPrefix(version, "v") && !strings.HasSuffix(version, "dirty"):
		return version
	}
	return "main"
}
