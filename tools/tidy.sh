#!/usr/bin/env bash
# Runs `go mod tidy` for all modules, or for those in the given folders, such as ./metrics.
#
# The modules of go.work do not require one another: CONTRIBUTING.md says why. `go mod tidy`
# ignores go.work, so it gets a copy of each go.mod that leads to the siblings' folders.
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
export GOWORK=off
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

members=$(workspace) link=() unlink=()
for folder in $members; do
	path=$(path_of "$folder")
	link+=("-replace=$path=$PWD/$folder")
	unlink+=("-dropreplace=$path" "-droprequire=$path")
done

tidy_member() {
	cp "$1/go.mod" "$work/go.mod"
	touch "$1/go.sum" && cp "$1/go.sum" "$work/go.sum"
	go mod edit "${link[@]}" "$work/go.mod"
	go -C "$1" mod tidy -modfile="$work/go.mod" 2>&1 | sed "\#^go: found $module#d" >&2
	go mod edit "${unlink[@]}" "$work/go.mod"
	cp "$work/go.mod" "$work/go.sum" "$1"
}

# A module inherits versions from its siblings, so a change can need a further round.
state() { for folder in $members; do cat "$folder/go.mod"; done; }
folders=${*:-$members $(standalone)} before=
until [ "$before" = "$(state)" ]; do
	before=$(state)
	for folder in $folders; do
		if grep -qxF "$folder" <<< "$members"; then
			tidy_member "$folder"
		else
			go -C "$folder" mod tidy
		fi
	done
done
