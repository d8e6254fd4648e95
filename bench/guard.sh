#!/usr/bin/env bash
# Compares the benchmark with and without a guard that watches this machine. `./x bench guard` calls this.
# usage: guard.sh FOLDER_OF_PROGRAMS [PAIRS]
#
# The runs alternate in the order off, on, on, off, so that a machine that speeds up or slows down favours neither side.
# Each run ends before the guard's first inventory, which has the lowest priority.
set -euo pipefail
programs=$(realpath "${1:?the folder with holdfast, holdfast-guard and holdfast-bench}") pairs=${2:-8}
work=$(mktemp -d) guard=
trap '[ -z "$guard" ] || kill "$guard"; wait; rm -rf "$work"' EXIT
export HOLDFAST_BIN=$programs/holdfast

start_guard() {
    "$programs/holdfast-guard" watch / --state "$work/state" --socket "$work/socket" 2>"$work/log" &
    guard=$!
    until grep -q '^watching ' "$work/log"; do kill -0 "$guard" || { cat "$work/log"; exit 1; }; sleep 0.1; done
}

for pair in $(seq "$pairs"); do
    echo "Pair $pair of $pairs" >&2
    for side in $([ $((pair % 2)) = 1 ] && echo off on || echo on off); do
        : >"$work/log"
        [ "$side" = off ] || start_guard
        "$programs/holdfast-bench" --quick --no-counts --json --only write-1 --only write-32 --only read-32 >"$work/$side.$pair"
        [ "$side" = off ] || { kill "$guard"; wait "$guard"; guard=; }
    done
done

python3 - "$work" "$pairs" <<'REPORT'
import json, statistics, sys

def speed(side, pair):
    setups = json.load(open(f"{sys.argv[1]}/{side}.{pair}"))
    return statistics.geometric_mean(row["measured"]["iops"] for setup in setups for row in setup["rows"])

ratios = sorted(speed("on", pair) / speed("off", pair) for pair in range(1, int(sys.argv[2]) + 1))
print(f"IOPS with the guard, as a share of those without: median {statistics.median(ratios):.2f}")
print("Each pair:", " ".join(f"{ratio:.2f}" for ratio in ratios))
REPORT
