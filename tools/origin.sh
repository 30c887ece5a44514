# shellcheck shell=bash
# Lets a check get the modules as users do. Sourced in the root, it publishes the checkout's files,
# committed or not, as the branch main of a temporary repository, and changes into a clone of that.

set -euo pipefail
. tools/modules.sh
work=$(mktemp -d)
trap 'chmod -R u+w "$work" && rm -rf "$work"' EXIT

library_paths=()
for folder in $(libraries); do library_paths+=("$(path_of "$folder")"); done

# Git sees neither the caller's repository nor the caller's settings.
# shellcheck disable=SC2046
unset GOWORK $(git rev-parse --local-env-vars)
export GIT_CONFIG_GLOBAL=$work/gitconfig GIT_CONFIG_NOSYSTEM=1
git config --global user.name check
git config --global user.email check@example.com
git config --global "url.file://$work/origin.git.insteadOf" "https://$module"
git init --quiet --bare --initial-branch=main "$work/origin.git"
git --git-dir="$work/origin.git" --work-tree=. add --all
# With a fixed date, the same files are the same version, which the build cache knows.
GIT_AUTHOR_DATE=2025-01-01T00:00:00Z GIT_COMMITTER_DATE=2025-01-01T00:00:00Z \
	git --git-dir="$work/origin.git" --work-tree=. commit --quiet -m "The checkout"
git clone --quiet "$work/origin.git" "$work/clone"
cd "$work/clone"
if grep -q "$module v" go.work; then # the commit of a release, which requires what this repository lacks
	# shellcheck disable=SC2046
	tools/tidy.sh $(workspace)
	git commit --quiet --all -m "Resume development" && git push --quiet
fi

# as_user COMMAND runs with a module cache of its own. Our modules come from git alone, and the
# others from the caller's cache if they are there. With -trimpath and without cgo, it shares the
# build cache with `make build`.
downloads=$(go env GOMODCACHE)/cache/download
proxies="file://${downloads// /%20},$(go env GOPROXY)"
as_user() {
	GOWORK=off GOMODCACHE=$work/mod GOBIN=$work/bin GOPROXY=$proxies \
		GOPRIVATE=$module GONOPROXY=$module GONOSUMDB=$module CGO_ENABLED=0 \
		GOFLAGS="-trimpath -buildvcs=false -ldflags=-s" "$@" 2> "$work/log" ||
		fail "$*: $(grep -v '^go: \(downloading\|finding\|found\) ' "$work/log")"
}
mkdir -p "$work/mod/cache/download"
[ ! -d "$downloads/sumdb" ] || cp -R "$downloads/sumdb" "$work/mod/cache/download"

# service NAME changes into a new module.
service() {
	mkdir "$work/$1" && cd "$work/$1"
	as_user go mod init "example.com/$1"
}

# all_at ENDING reads lines "path version". The engine must be among them, and the version of each
# of our modules must have that ending.
all_at() {
	local ours
	ours=$(grep "^${module}[/ ]" | sort -u || true)
	grep -q "^$module " <<< "$ours" || fail "the engine is not among: $ours"
	! grep -v -- "$1\$" <<< "$ours" || fail "these modules are not at $1"
}

# built_from reads a program's build information, and prints its modules.
built_from() { awk '$1 == "mod" || $1 == "dep" { print $2, $3 }'; }

# would_install QUERY prints the modules that `go install` takes, without the time of a build.
would_install() {
	rm -f "$work/bin/outbox" # Go prints nothing for a program that is up to date
	as_user go install -n "$module/cmd/outbox@$1"
	awk '/^modinfo / { gsub(/\\n/, "\n"); gsub(/\\t/, " "); print }' "$work/log" | built_from
}

# linked PACKAGE… prints the modules that the packages need, and fails if one is missing.
linked() { as_user go list -deps -f '{{with .Module}}{{.Path}} {{.Version}}{{end}}' "$@"; }

head_of_main() { git -C "$work/clone" rev-parse --short=12 main; }

unchanged() { [ -z "$(git status --porcelain)" ] || fail "$1:"$'\n'"$(git status --porcelain)"; }
