#!/usr/bin/env bash
# Makes releases in a temporary repository, without a tag and with one, and checks what users get
# from it. It also checks the changelog's real releases, and needs the git history for those.
set -euo pipefail
cd "$(dirname "$0")/.."
checkout=$PWD
. tools/origin.sh

# publish SUBJECT commits all changes of the clone, and pushes them. The commit lies in the future
# and in another time zone, which must not confuse the order of versions.
commit_time=$(date +%s)
publish() {
	commit_time=$((commit_time + 3600))
	git add --all
	GIT_COMMITTER_DATE="$commit_time +0900" git commit --quiet -m "$1"
	git push --quiet
}

# note_change gives the changelog something to release.
note_change() {
	printf '%s\n' '## Unreleased' '- [a](docs/roles.md#erasing), [b](#old) and [c](https://go.dev)' '## Old' '- d' > CHANGELOG.md
	publish "Note a change"
}

# release [VERSION] makes a release, and pushes it.
release() {
	TZ=Asia/Seoul tools/release.sh --keep-promised "$@" > /dev/null
	unchanged "the release has left"
	git diff --exit-code main~2 main -- . ':!*.md' || fail "the release has changed main"
	git switch --quiet --detach main~
	GOPROXY=off go list -deps ./cmd/outbox > /dev/null # as a clone and the archives build it
	git switch --quiet main
	git push --quiet --tags origin main
}

# refuses VERSION REASON
refuses() {
	! tools/release.sh --keep-promised "$1" 2> "$work/log" || fail "\"$1\" was released"
	grep -q "$2" "$work/log" || fail "\"$1\" was not refused for \"$2\": $(cat "$work/log")"
}

version_in_readme() { sed -n "s|^go install $module/cmd/outbox@v|v|p" "$work/clone/README.md"; }

# without MODULE removes a module from lines "path version".
without() { grep -v "^$1 "; }

# nothing_looked_up fails if the last Go command took a module at whatever version is the latest.
nothing_looked_up() { ! grep '^go: finding' "$work/log" || fail "the release does not require these"; }

echo "-- services use the library from before the release"
for library in "${library_paths[@]}"; do
	service "${library##*/}"
	as_user go get "$module"
done

echo "-- a release without a tag"
cd "$work/clone"
mkdir internal/removed
echo 'package removed' > internal/removed/removed.go
echo "package main; import _ \"$module/internal/removed\"" > cmd/outbox/removed.go
echo "package nats; import _ \"$module/internal/removed\"" > sink/nats/removed.go
note_change
touch forgotten && refuses '' uncommitted && rm forgotten
parent=$(head_of_main)
release
pinned=$(version_in_readme)
[ -z "$(git tag)" ] || fail "it has made tags: $(git tag)"
refuses '' 'nothing under the heading "Unreleased"'
notes=$(tools/release-notes.sh "$pinned")
files=https://$module/blob/${pinned##*-}
[ "$notes" = "- [a]($files/docs/roles.md#erasing), [b]($files/CHANGELOG.md#old) and [c](https://go.dev)" ] ||
	fail "want only the release's section, with absolute links, as its notes: $notes"
would_install latest | all_at "$(head_of_main)"

echo "-- after main has removed an internal package, the release installs and its parent does not"
git rm --quiet {internal/removed,cmd/outbox,sink/nats}/removed.go
publish "Remove an internal package"
cd "$work"
! (would_install "$parent" &> /dev/null) || fail "the removed package has broken nothing"
grep -q "does not contain package $module/internal/removed" log || fail "$(cat log)"
as_user go install "$module/cmd/outbox@$pinned"
nothing_looked_up
go version -m bin/outbox | built_from | without "$module/cmd/outbox" | all_at "$parent"
as_user bin/outbox demo --for 1s > /dev/null
[[ $(bin/outbox migrate roles --help) == *"$files/docs/roles.md"* ]] || fail "the help does not link to $files"
schema=$(sed -En "s/^## $pinned - [0-9-]{10} \((schema [0-9]+)\)\$/\1/p" clone/CHANGELOG.md)
[ "$(bin/outbox version | grep -v '^go ')" = "outbox $pinned"$'\n'"$schema" ] ||
	fail "the changelog says \"$(head -1 clone/CHANGELOG.md)\", and the program: $(bin/outbox version)"
would_install latest | all_at "$(head_of_main)"

echo "-- the library follows each other module to the release, and no further"
for library in "${library_paths[@]}"; do
	service "new-${library##*/}"
	for folder in "$work"/{new-,}"${library##*/}"; do
		cd "$folder"
		as_user go get "$library@$pinned"
		linked "$library" | without "$library" | all_at "$parent"
	done
done
service all
as_user go get "$module@$pinned" "${library_paths[@]/%/@$pinned}"
linked "${library_paths[@]}" | all_at "$pinned"

echo "-- a release with a tag"
cd "$work/clone"
tagged=v0.99.0
note_change
refuses 0.99 "is not a version"
refuses v2.0.0 "end in /v2"
release $tagged
[ "$(version_in_readme)" = $tagged ] || fail "the README pins $(version_in_readme), want $tagged"
! git tag | grep -E 'test/|bench/|examples/' || fail "these modules are not published"
note_change
refuses $tagged exists
refuses '' "an earlier release has a tag"
release v0.99.1

echo "-- a version gives the engine of that version, also if a later one exists"
would_install $tagged | all_at $tagged
would_install "$pinned" | without "$module/cmd/outbox" | all_at "$parent"
for library in "${library_paths[@]}"; do
	cd "$work/${library##*/}"
	as_user go get "$library@$tagged"
	linked "$library" | all_at $tagged
done

echo "-- @latest gives the last tag, and @main gives main if each module is named"
cd "$work/all"
as_user go get "${library_paths[@]/%/@latest}"
linked "${library_paths[@]}" | all_at v0.99.1
as_user go get "$module@main" "${library_paths[@]/%/@main}"
linked "${library_paths[@]}" | all_at "$(head_of_main)"

git config --global safe.directory '*' # in a container, the checkout can belong to another user
git -C "$checkout" push --quiet --no-verify --tags "$work/origin.git" HEAD:refs/heads/history
awk '/^## v/ { print $2 }' "$checkout/CHANGELOG.md" | while read -r version; do
	echo "-- the history still has the release $version"
	would_install "$version" > /dev/null
	nothing_looked_up
done
