#!/usr/bin/env bash
# Checks the modules as users get them: from a bare git repository, first with only the branch main,
# then with a release. The repository has the files of this checkout, committed or not.
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
work=$(mktemp -d)
trap 'chmod -R u+w "$work" && rm -rf "$work"' EXIT

libraries=("$module"/{asynqarchive,metrics,sink/{kafka,nats,rabbitmq,redis,watermill}})
release=v0.99.0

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
	as_user go install -n "$module/cmd/outbox@$1"
	awk '/^modinfo / { gsub(/\\n/, "\n"); gsub(/\\t/, " "); print }' "$work/log" | built_from
}

# linked PACKAGE… prints the modules that the packages need, and fails if one is missing.
linked() { as_user go list -deps -f '{{with .Module}}{{.Path}} {{.Version}}{{end}}' "$@"; }

head_of_main() { git -C "$work/clone" rev-parse --short=12 main; }

unchanged() { [ -z "$(git status --porcelain)" ] || fail "$1:"$'\n'"$(git status --porcelain)"; }

echo "-- the modules are tidy, and Go commands leave a clone clean"
# shellcheck disable=SC2046
tools/tidy.sh $(workspace)
if grep -q "$module v" go.work; then # the commit of a release, whose tags this repository lacks
	git commit --quiet --all -m "Resume development" && git push --quiet
fi
unchanged "run \`make tidy\`, which changes"
go list -deps -test work > /dev/null
! grep -sv '/go.mod ' go.work.sum || fail "no go.sum has these sums"
go list -m all > /dev/null
go mod graph > /dev/null
unchanged "Go commands have changed"

echo "-- the context of the Docker image has all that the program needs"
git ls-files -z --cached --ignored --exclude-from=deploy/Dockerfile.dockerignore | xargs -0 rm
go list -deps ./cmd/outbox > /dev/null
git checkout --quiet .

echo "-- no tags: go install, and the demo outside the checkout"
first=$(head_of_main)
cd "$work"
would_install main | all_at "$first"
as_user go install "$module/cmd/outbox@latest"
go version -m bin/outbox | built_from | all_at "$first"
as_user bin/outbox demo --for 1s > /dev/null

echo "-- no tags: go get of each module"
for library in "${libraries[@]}"; do
	service "${library##*/}"
	as_user go get "$library"
	linked "$library" | all_at "$first"
done

echo "-- a service that feeds NATS gets no other broker's client"
cd "$work/nats"
echo "package feeder; import (_ \"$module\"; _ \"$module/sink/nats\")" > feeder.go
as_user go mod tidy
! grep -E 'franz-go|amqp091|go-redis|watermill|nats-server' go.sum || fail "its go.sum has these"

echo "-- a service keeps its older versions"
service older
older=(github.com/redis/go-redis/v9@v9.7.0 go.opentelemetry.io/otel/sdk@v1.35.0 google.golang.org/grpc@v1.70.0)
go mod edit "${older[@]/#/-require=}"
cat > older.go <<END
package older

import (
	_ "github.com/redis/go-redis/v9"
	_ "$module"
	_ "go.opentelemetry.io/otel/sdk/trace"
	_ "google.golang.org/grpc"
)
END
as_user go mod tidy
as_user go build .
for wanted in "${older[@]}"; do
	got=$(as_user go list -m -f '{{.Path}}@{{.Version}}' "${wanted%@*}")
	[ "$got" = "$wanted" ] || fail "the outbox raises $wanted to $got"
done

echo "-- a service that has the engine adds all modules"
as_user go get "${libraries[@]}"
as_user go build "${libraries[@]}"

echo "-- a release"
cd "$work/clone"
refuses() { # VERSION REASON
	! tools/release.sh "$1" --keep-baselines 2> "$work/log" || fail "$1 was released"
	grep -q "$2" "$work/log" || fail "$1: $(cat "$work/log")"
}
refuses 0.99 "is not a version"
refuses v2.0.0 "end in /v2"
touch forgotten && refuses $release uncommitted && rm forgotten
tools/release.sh $release --keep-baselines > /dev/null
refuses $release exists
unchanged "the release has left"
git diff --exit-code main~2 main -- . ':!CHANGELOG.md' || fail "the release has changed main"
git switch --quiet --detach $release
GOPROXY=off go list -deps ./cmd/outbox > /dev/null # as the archives are built
git switch --quiet main
tools/release.sh v0.99.1 --keep-baselines > /dev/null
git push --quiet --tags origin main

echo "-- a version gives the engine of that version, also if a later one exists"
would_install $release | all_at $release
for library in "${libraries[@]}"; do
	cd "$work/${library##*/}"
	as_user go get "$library@$release"
	linked "$library" | all_at $release
done

echo "-- @latest gives the last release, and @main gives main if each module is named"
cd "$work/older"
as_user go get "${libraries[@]/%/@latest}"
linked "${libraries[@]}" | all_at v0.99.1
as_user go get "$module@main" "${libraries[@]/%/@main}"
linked "${libraries[@]}" | all_at "$(head_of_main)"
