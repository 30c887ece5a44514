#!/usr/bin/env bash
# Checks the modules as users get them from the branch main of a git repository without tags.
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/origin.sh

echo "-- the modules are tidy, and Go commands leave a clone clean"
# shellcheck disable=SC2046
tools/tidy.sh $(workspace)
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
for library in "${library_paths[@]}"; do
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
as_user go get "${library_paths[@]}"
as_user go build "${library_paths[@]}"
