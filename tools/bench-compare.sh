#!/usr/bin/env bash
# Runs benchmarks of the working tree and of an older commit in turn. Prints the median of each
# figure, the ratio now ÷ then, and how far the rounds were apart.
#
#   tools/bench-compare.sh COMMIT [PATTERN [ROUNDS]]
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C
fail() { echo "bench-compare: $*" >&2 && exit 1; }

ref=${1:-} pattern=${2:-.} rounds=${3:-3}
commit=$(git rev-parse --quiet --verify --short "$ref^{commit}") || fail "'$ref' is no commit: give one, such as REF=main"
[[ $rounds =~ ^[1-9][0-9]*$ ]] || fail "'$rounds' is no number of rounds"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

mkdir "$work/tree"
git archive "$commit" | tar -x -C "$work/tree"
for file in bench/subscribers_test.go internal/measure/subscribers.go; do
	[ -e "$work/tree/$file" ] || cp "$file" "$work/tree/$file"
done
go -C "$work/tree/bench" test -trimpath -vet=off -c -o "$work/old"
go -C bench test -trimpath -vet=off -c -o "$work/new"

# measure prints a line for each figure of one side: benchmark, unit, value, side.
measure() {
	"$work/$1" -test.run '^$' -test.bench "$pattern" -test.benchtime 1x >"$work/output" ||
		fail "the $1 benchmarks failed: $(cat "$work/output")"
	awk -v side="$1" '/^Benchmark/ { for (i = 3; i < NF; i += 2) print substr($1, 10), $(i + 1), $i, side }' "$work/output"
}

sides=(old new)
for ((round = 1; round <= rounds; round++)); do
	for side in "${sides[@]}"; do
		echo "round $round of $rounds: $side" >&2
		measure "$side" >>"$work/figures"
	done
	sides=("${sides[1]}" "${sides[0]}") # so that a drift of the machine favours neither
done
[ -s "$work/figures" ] || fail "no benchmark that can run here matches '$pattern'"

sort -k1,2 -k3,3g "$work/figures" | awk -v commit="$commit" '
	function median(side) { return (value[side, int((n[side] + 1) / 2)] + value[side, int(n[side] / 2) + 1]) / 2 }
	function shown(side) { return n[side] ? sprintf(median(side) < 1000 ? "%.4g" : "%.0f", median(side)) : "-" }
	function spread(side) { return n[side] > 1 && median(side) ? sprintf("%.0f%%", 100 * (value[side, n[side]] - value[side, 1]) / median(side)) : "-" }
	function flush() {
		ratio = n["old"] && n["new"] && median("old") ? sprintf("%.2f", median("new") / median("old")) : "-"
		printf row, unit, shown("old"), spread("old"), shown("new"), spread("new"), ratio
		n["old"] = n["new"] = 0
	}
	BEGIN { row = "  %-22s %10s %7s %10s %7s %7s\n"; printf row, "", commit, "spread", "now", "spread", "ratio" }
	NR > 1 && ($1 != name || $2 != unit) { flush() }
	$1 != name { print $1 }
	{ name = $1; unit = $2; value[$4, ++n[$4]] = $3 }
	END { flush() }'
