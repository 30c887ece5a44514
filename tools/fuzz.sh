#!/usr/bin/env bash
# Fuzzes each target of go.work's modules, one after the other. Go saves an input that fails in the
# package's testdata/fuzz.
# Usage: tools/fuzz.sh DURATION
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/modules.sh
[ $# = 1 ] || fail "want the time for each target, such as 30s"

targets=$(git grep --untracked --no-line-number -oE '^func Fuzz[[:alnum:]_]*' -- '*_test.go' | sed 's/func //')
failed=()
for target in $targets; do
	echo "-- $target"
	# By default, shrinking one interesting input may use up a short run.
	output=$(go test -vet=off -run '^$' -fuzz "^${target#*:}\$" -fuzztime "$1" -fuzzminimizetime 100x \
		"./$(dirname "$target")" 2>&1) || failed+=("$target")
	awk '/^fuzz: elapsed/ { progress = $0; next } { print } END { print progress }' <<< "$output"
done
[ ${#failed[@]} = 0 ] || fail "these targets failed: ${failed[*]}"
