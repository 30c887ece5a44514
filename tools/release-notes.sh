#!/usr/bin/env bash
# Prints the changelog's section of a release, with links that work outside the repository.
# Usage: tools/release-notes.sh VERSION
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
[ $# = 1 ] || fail "want the version of a heading in CHANGELOG.md"

notes=$(awk -v version="$1" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md)
[ -n "$notes" ] || fail "CHANGELOG.md has nothing under the heading \"$1\""
revision=${1/#v0.0.0-??????????????-/} # a tag, or the commit of a pseudo-version
sed -E -e 's|]\(#|](CHANGELOG.md#|g' -e "s|]\(([^):]+)\)|](https://$module/blob/$revision/\1)|g" <<< "$notes"
