# shellcheck shell=bash
# Searches for new failures with random input: `./x sim`, `./x seeds` and `./x histories` with the simulators, and `./x fuzz`.

readonly FUZZERS="iscsi nbd frames http import"
readonly FAILED_HISTORIES=tests/cluster-sim/failed_histories.txt

# Prints the path of the simulator. The tests' build has all assertions, the map's invariants and the overflow checks.
simulator() { echo "$(target_dir)/debug/holdfast-sim"; }

# Sets the caller's variable `minutes` from the arguments, and installs the compiler.
prepare_search() {
    while [ $# -gt 0 ]; do
        [ "$1" = --minutes ] && [[ ${2:-} =~ ^[1-9][0-9]{0,4}$ ]] || bad "$verb takes --minutes and a number, such as --minutes 60"
        minutes=$2
        shift 2
    done

    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES
    install_toolchain
}

prepare_simulator() {
    prepare_search "$@"
    build holdfast-sim --workspace --bin=holdfast-sim
}

# Runs the simulator for $1 seconds on all cores, with seeds that no earlier run has used. Prints each failure at once.
try_new_seeds() {
    local line status=0 TIMEFORMAT='figure: %0U processor seconds'
    say "" "Simulating new seeds for $1 s"
    # Each seed would otherwise return its memory to the kernel, which clears it again for the next one.
    time MIMALLOC_PURGE_DELAY=-1 "$(simulator)" --mixed --seed "$(date +%s%6N)" --seconds "$1" |
        grep --line-buffered -E '^(FAILED|[0-9]+ runs)' | while IFS= read -r line; do
            say "${line:0:200}"
            sed -n 's/^FAILED seed \([0-9]*\):.*/\1/p' <<<"$line" >>tests/sim/tests/failed_seeds.txt
        done || status=1

    [ $status != 0 ] || return 0
    say "The seeds were added to tests/sim/tests/failed_seeds.txt. To see a trace:" \
        "  cargo run --bin holdfast-sim -- --mixed --verbose --seed N"
    return 1
}

seeds() {
    local minutes=2 seed
    prepare_simulator "$@"

    say "Simulating the last ten failed seeds"
    for seed in $(tail -n 10 tests/sim/tests/failed_seeds.txt); do
        "$(simulator)" --mixed --seed "$seed" >/dev/null || fail "the seed $seed still fails"
    done
    try_new_seeds $((minutes * 60))
}

sim() {
    local minutes=2 failed=0
    prepare_simulator "$@"
    install_packages libiscsi-dev
    install_nextest

    HOLDFAST_SIM_SEARCH=1 run_selected --profile search -E 'package(holdfast-sim) | package(holdfast-cluster)' || failed=1
    try_new_seeds $((minutes * 60))
    [ $failed = 0 ] || fail "the new seeds passed, but a test with fixed seeds failed; see the output above"
}

play_histories() { as_root env HOLDFAST_BIN="$(binary)" "$(target_dir)/debug/holdfast-cluster-sim" "$@"; }

# Plays histories of whole clusters (docs/cluster-simulator.md). A search runs on each core that this process may use.
histories() {
    local minutes=2 family=() words line
    if [ "${1:-}" = --domains ] && [ "${2:-}" != --interrupt ]; then family=("$1"); shift; fi
    if [ "$*" = --interrupt ]; then prepare_search; else prepare_search "$@"; fi
    install_packages qemu-utils
    HOLDFAST_BIN='' build_programs holdfast "$BACKUP_WORKER" holdfast-cluster-sim qemu-model

    if [ "$*" = --interrupt ]; then
        play_histories interrupt || fail "a history has failed; see the output above"
        return
    fi

    say "Playing the last three failed histories"
    while read -ra words; do
        play_histories "${words[@]}" </dev/null >/dev/null || fail "\`holdfast-cluster-sim ${words[*]}\` still fails"
    done < <(tail -n 3 $FAILED_HISTORIES)

    play_histories search --minutes "$minutes" "${family[@]}" | while IFS= read -r line; do
        say "$line"
        [[ ! $line =~ ^Repeat\ it\ with:\ [^\ ]+\ (.*) ]] || echo "${BASH_REMATCH[1]}" >>$FAILED_HISTORIES
    done || fail "a history has failed, and was added to $FAILED_HISTORIES; see the output above"
}

fuzz() {
    local minutes=20 targets=() target
    while [ $# -gt 0 ]; do
        case $1 in
        --minutes) [[ ${2:-} =~ ^[1-9][0-9]{0,4}$ ]] || bad "--minutes takes a number, such as 20"; minutes=$2; shift ;;
        *) [[ $1 =~ ^(${FUZZERS// /|})$ ]] || bad "fuzz does not take '$1'; ./x help shows what it takes"; targets+=("$1") ;;
        esac
        shift
    done
    [ ${#targets[@]} -gt 0 ] || read -ra targets <<<"$FUZZERS"

    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES $VM_PACKAGES g++
    install_toolchain

    for target in "${targets[@]}"; do
        RUSTC_WRAPPER= RUSTC_WORKSPACE_WRAPPER=$root/tests/fuzz/instrument.sh cargo build --workspace --locked -q \
            --features holdfast-fuzz/libfuzzer --example "fuzz-$target" || build_failed
        say "Fuzzing $target for $minutes min"
        tests/fuzz/run.sh "$(target_dir)" "$target" $((minutes * 60)) || fail "fuzzing $target failed; see the output above"
    done
}
