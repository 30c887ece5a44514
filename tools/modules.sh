# shellcheck shell=bash
# The modules of this repository, for the scripts of this folder. Call the functions in the root.

module=github.com/outbox/outbox

fail() {
	echo "${0##*/}: $*" >&2
	exit 1
}

# workspace prints the folders of go.work's modules, such as "." and "./metrics". A release tags them.
workspace() { go work edit -json go.work | sed -n 's/.*"DiskPath": "\(.*\)".*/\1/p'; }

# standalone prints the folders of all other modules. They reach ours by replace directives.
standalone() {
	git ls-files --cached --others --exclude-standard '*/go.mod' ':!*/testdata/*' |
		sed 's|^|./|; s|/go.mod$||' | grep -vxF "$(workspace)"
}

# path_of FOLDER prints the path of a module.
path_of() { echo "$module${1#.}"; }

# required_siblings FOLDER prints those modules of this repository that a module requires.
required_siblings() { sed -nE "s#^(require)?[[:space:]]+($module(/[^ ]+)?) v.*#\2#p" "$1/go.mod"; }
