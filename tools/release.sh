#!/usr/bin/env bash
# Prepares a release on the current branch, and pushes nothing.
# Usage: tools/release.sh [--keep-promised] [vX.Y.Z]
#
# The first commit is the release. It makes the published modules require one another: at the given
# version, which it gets as a tag for each of them, or else at the pseudo-version of its parent. It
# also writes the release's documented names into tools/promised.txt, unless --keep-promised is set.
# The second commit takes the requirements out again. Both are made in a temporary worktree, so a
# failure leaves the checkout as it was.
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
unset GOWORK

keep_promised=false
if [ "${1:-}" = --keep-promised ]; then
	keep_promised=true
	shift
fi
[ $# -le 1 ] || fail "usage: [--keep-promised] [vX.Y.Z]"
version=${1:-}

tags=()
if [ -n "$version" ]; then
	number='(0|[1-9][0-9]*)'
	word="($number|[0-9]*[A-Za-z-][0-9A-Za-z-]*)"
	[[ $version =~ ^v$number\.$number\.$number(-$word(\.$word)*)?$ ]] ||
		fail "\"$version\" is not a version of the form vX.Y.Z or vX.Y.Z-rc.N"
	[[ $version == v[01].* ]] || fail "$version needs module paths that end in /${version%%.*}"
	for folder in $(published); do
		tag=$folder/$version tag=${tag#./}
		! git show-ref --quiet --verify "refs/tags/$tag" || fail "the tag $tag exists"
		tags+=("$tag")
	done
elif [ -n "$(git tag --list 'v[0-9]*.*.*')" ]; then
	fail "give a VERSION: an earlier release has a tag, which Go would prefer to a release without one"
fi
branch=$(git symbolic-ref --quiet --short HEAD) || fail "no branch is checked out"
[ -z "$(git status --porcelain)" ] || fail "the checkout has uncommitted changes"
tools/release-notes.sh Unreleased > /dev/null
schema=$(find migrations -maxdepth 1 -name '[0-9]*.sql' | sort | sed -En '$s|migrations/0*([0-9]+)_.*|\1|p')

# pseudo_version prints the version that Go gives HEAD in a repository without tags.
pseudo_version() {
	local time
	time=$(TZ=UTC git log -1 --no-show-signature --format=%cd --date=format-local:%Y%m%d%H%M%S)
	echo "v0.0.0-$time-$(git rev-parse HEAD | cut -c1-12)"
}

# commit SUBJECT BODY commits at least a second after HEAD, because Go orders pseudo-versions by
# their time.
commit() {
	local now parent
	now=$(date +%s)
	parent=$(git log -1 --no-show-signature --format=%ct)
	GIT_COMMITTER_DATE="$((now > parent ? now : parent + 1)) +0000" git commit --quiet --all -m "$1" -m "$2"
}

# require_siblings VERSION makes each published module require those that it imports.
require_siblings() {
	local folder path
	for folder in $(published); do # the version cannot be downloaded before the push
		go work edit "-replace=$(path_of "$folder")@$1=$folder"
	done
	for folder in $(published); do
		go -C "$folder" list -deps -test -f '{{with .Module}}{{if .Main}}{{.Path}}{{end}}{{end}}' ./... |
			sort -u | while read -r path; do
			[ "$path" = "$(path_of "$folder")" ] || go mod edit "-require=$path@$1" "$folder/go.mod"
		done
	done
	for folder in $(standalone); do
		for path in $(required_siblings "$folder"); do
			go mod edit "-require=$path@$1" "$folder/go.mod"
		done
	done
}

# announce writes the version into the changelog's heading, and into the commands that pin it.
announce() {
	local page
	sed "s/^## Unreleased\$/## $version - $(date -u +%F) (schema $schema)/" "$checkout/CHANGELOG.md" > CHANGELOG.md
	for page in README.md docs/upgrading.md; do
		sed -E "s#(${module}[a-z/]*)@[vV][-.0-9A-Za-z]*#\1@$version#g" "$checkout/$page" > $page
	done
}

checkout=$PWD work=$(mktemp -d)
git worktree add --quiet --detach "$work"
trap 'cd "$checkout" && git worktree remove --force "$work"' EXIT
cd "$work"

$keep_promised || go test ./cmd/outbox -run '^TestCompatibility$' -count=1 -args -update
reason="The modules require one another, so that this commit always builds the same program."
if [ -n "$version" ]; then
	require_siblings "$version"
	announce
	commit "Release $version" "$reason"
else
	require_siblings "$(pseudo_version)"
	commit "Release the code of $(git rev-parse --short HEAD)" "$reason"
	version=$(pseudo_version) # it contains the commit's hash, so only the next commit can name it
	announce
fi
git checkout --quiet HEAD~ -- go.work '*go.mod'
commit "Resume development after $version" "Between releases, the modules do not require one another."
resumed=$(git rev-parse HEAD)

cd "$checkout"
git merge --quiet --ff-only "$resumed"
if [ ${#tags[@]} = 0 ]; then
	echo "$version is committed. A rebase or a squash would destroy it. To publish it:"
	echo "  git push origin $branch"
	exit
fi
for tag in "${tags[@]}"; do echo "create refs/tags/$tag $resumed~"; done | git update-ref --stdin
cat <<END
$version is tagged. To publish it:
  git push --atomic origin $branch ${tags[*]}
  git switch --detach $version
  mkdir -p bin && tools/release-notes.sh $version > bin/notes.md
  GORELEASER_CURRENT_TAG=$version goreleaser release --clean --release-notes bin/notes.md
  git switch $branch
END
