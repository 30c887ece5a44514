#!/usr/bin/env bash
# Prepares a release of all modules of go.work on the current branch, and pushes nothing.
# Usage: tools/release.sh v1.2.3 [--keep-baselines]
#
# The first commit makes the modules require one another at that version, and gets a tag for each
# module. The second commit takes the requirements out again. Both are made in a temporary
# worktree, so a failure leaves the checkout as it was.
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
unset GOWORK

version=${1:-} option=${2:-}
number='(0|[1-9][0-9]*)'
word="($number|[0-9]*[A-Za-z-][0-9A-Za-z-]*)"
[[ $# -le 2 && $option =~ ^(--keep-baselines)?$ ]] || fail "the only option is --keep-baselines"
[[ $version =~ ^v$number\.$number\.$number(-$word(\.$word)*)?$ ]] ||
	fail "\"$version\" is not a version such as v1.2.3 or v1.2.3-rc.1"
[[ $version == v[01].* ]] || fail "$version needs module paths that end in /${version%%.*}"
branch=$(git symbolic-ref --quiet --short HEAD) || fail "no branch is checked out"
[ -z "$(git status --porcelain)" ] || fail "the checkout has uncommitted changes"
grep -qx '## Unreleased' CHANGELOG.md || fail 'CHANGELOG.md has no section "Unreleased"'
tags=()
for folder in $(workspace); do
	tag=$folder/$version tag=${tag#./}
	! git show-ref --quiet --verify "refs/tags/$tag" || fail "the tag $tag exists"
	tags+=("$tag")
done

require_siblings() {
	local folder path
	for folder in $(workspace); do # the version cannot be downloaded before the push
		go work edit "-replace=$(path_of "$folder")@$version=$folder"
	done
	for folder in $(workspace); do
		go -C "$folder" list -deps -test -f '{{with .Module}}{{if .Main}}{{.Path}}{{end}}{{end}}' ./... |
			sort -u | while read -r path; do
			[ "$path" = "$(path_of "$folder")" ] || go mod edit "-require=$path@$version" "$folder/go.mod"
		done
	done
	for folder in $(standalone); do
		for path in $(required_siblings "$folder"); do
			go mod edit "-require=$path@$version" "$folder/go.mod"
		done
	done
}

checkout=$PWD work=$(mktemp -d)
git worktree add --quiet --detach "$work"
trap 'cd "$checkout" && git worktree remove --force "$work"' EXIT
cd "$work"

[ "$option" = --keep-baselines ] || tools/compat/check.sh --update
awk -v heading="## $version - $(date -u +%F)" '{ print } $0 == "## Unreleased" { print "\n" heading }' \
	"$checkout/CHANGELOG.md" > CHANGELOG.md
require_siblings
git add --all
git commit --quiet -m "Release $version"
git checkout --quiet HEAD~ -- go.work '*go.mod'
git commit --quiet -m "Resume development after $version" \
	-m "Between releases, the modules do not require one another."
resumed=$(git rev-parse HEAD)

cd "$checkout"
git merge --quiet --ff-only "$resumed"
for tag in "${tags[@]}"; do echo "create refs/tags/$tag $resumed~"; done | git update-ref --stdin
cat <<END
$version is tagged. To publish it:
  git push --atomic origin $branch ${tags[*]}
  git switch --detach $version && GORELEASER_CURRENT_TAG=$version goreleaser release --clean
  git switch $branch
END
