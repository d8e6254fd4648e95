# shellcheck shell=bash
# Tells a test that timed out on a busy machine from one that hangs (docs/design/build.md#timeouts).

readonly REPEATS=5 MAX_TIMEOUTS=5

# Repeats each test in the file $1 with the machine for itself. Succeeds only if these are all of the run's $2 failures,
# and every repeat passes.
repeat_timeouts() {
    local timeouts entry round
    mapfile -t timeouts <"$1"
    [ ${#timeouts[@]} = "$2" ] && [ "$2" -gt 0 ] && [ "$2" -le $MAX_TIMEOUTS ] || return 1

    for entry in "${timeouts[@]}"; do
        for ((round = 1; round <= REPEATS; round++)); do
            say "Repeating $entry by itself, $round of $REPEATS"
            cargo nextest run --workspace --locked --cargo-quiet --run-ignored all --status-level fail \
                -E "binary_id(=${entry%% *}) & test(=${entry#* })" || return 1
        done
    done
}
