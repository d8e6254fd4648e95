# shellcheck shell=bash
# Builds and runs the tests, and sums up their results: `./x test`, with `--all` or with a filter.

# tests/refuse-cargo-test.sh refuses `cargo test` without this.
export HOLDFAST_CARGO_TEST=1

# ---- preparing a run ---------------------------------------------------------------------------------------

# Builds all tests, and everything that they need. The arguments name further packages.
build_tests() {
    local s3_server; s3_server=$(target_dir)/seaweedfs
    PATH=$PATH:$s3_server/bin
    build_tests_beside prepare_all_tests "$s3_server" "$@"
}

prepare_all_tests() {
    install_all_packages
    install_packages "${@:2}"
    install_s3_server "$1"
    unpack_postfix
    install_client_generator
    install_login_provider
    if [ "${command_line[1]:-}" = --all ]; then
        install_ansible
        check_other_languages
    else
        install_guestfish
    fi
    make_image
    say "the test guest"
    make_signed_images
    tests/fixtures/guest/make.sh "$(target_dir)/guest" || fail "the guests' initramfs could not be built; see the output above"
}

prepare_quick_tests() {
    # shellcheck disable=SC2086 # lists of words
    install_packages $CLIENT_PACKAGES $VM_PACKAGES $TEST_PACKAGES
    make_image
}

# A run of the tests mounts and empties folders in which other runs keep their clusters and results. Suites share the lock.
lock_kind=--exclusive

# Starts this command again, under a lock that no daemon inherits.
lock_tests() {
    local lock; lock=$(target_dir)/tests.lock
    [ -z "${HOLDFAST_TESTS_LOCKED:-}" ] || return 0
    mkdir -p "$(target_dir)"
    flock --nonblock $lock_kind "$lock" true || say "Waiting for another ./x test in this checkout to end"
    cd "$called_from"
    HOLDFAST_TESTS_LOCKED=yes exec flock --close $lock_kind "$lock" "$root/x" "${command_line[@]}"
}

# Builds all tests and the daemon under test. The given command runs meanwhile, because it would leave cores idle.
build_tests_beside() {
    lock_tests

    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES libiscsi-dev
    install_toolchain
    install_nextest

    [ $lints = no ] || check_format
    # Unlike a background job, a pipeline ends at Ctrl-C. It also shows the command's messages after the build's.
    "$@" | { build_and_lint </dev/null; cat; }

    export HOLDFAST_BIN HOLDFAST_RECORD
    HOLDFAST_BIN=$(target_dir)/debug/holdfast
    # Tests record measurements and wrong results in this directory. Suites that run at once need different ones.
    HOLDFAST_RECORD=$(target_dir)/record${HOLDFAST_RECORD_NAME:+-$HOLDFAST_RECORD_NAME}
    rm -rf "$HOLDFAST_RECORD"
    mkdir -p "$HOLDFAST_RECORD"
}

# Keeps the test clusters' disks in memory if there is enough, because each write is flushed on three disks. Power-cut
# tests add their own file system on top, which drops unflushed data.
clusters_in_memory() {
    at=$(target_dir)/clusters
    mkdir -p "$at"
    [ "$(id -u)" = 0 ] && [ "$(awk '/^MemAvailable/ { print int($2 / 1048576) }' /proc/meminfo)" -ge 18 ] || return 0

    mount -t tmpfs -o size=14G clusters "$at" 2>/dev/null || return 0
    trap 'keep_what_failed' EXIT

    # Disk files are allocated at full size. On this sparse image, only written blocks use memory.
    truncate -s 200G "$at/disk" && mkfs.ext4 -q -O ^has_journal -N 100000 "$at/disk" &&
        mount -o loop,discard,noinit_itable "$at/disk" "$at" 2>/dev/null || umount "$at" # without loop devices: on the disk
}

# Saves the logs and configuration of failed tests. Their disks are too large to keep.
keep_what_failed() {
    mountpoint -q "$at" || return 0
    local kept; kept=$(target_dir)/failed
    rm -rf "$kept"
    if [ -n "$(find "$at" -name '*.log' -print -quit)" ]; then
        mkdir -p "$kept"
        # A file that cannot be read must not leave the clusters mounted.
        tar -C "$at" --exclude='*.img' --exclude='*.sock' --exclude=lost+found -cf - . | tar -C "$kept" -xf - || true
        say "Directories of failed clusters, without their disks: $kept"
    fi
    while mountpoint -q "$at"; do umount -l "$at"; done
}

# ---- selecting tests ---------------------------------------------------------------------------------------

# Prints each test that a whole run leaves out, with the way to run it. Fails if no suite runs one of them.
ignored_tests() {
    local program name suite
    cargo nextest list --workspace --locked --cargo-quiet --run-ignored only --message-format oneline |
        while read -r program name; do
            if [ "$program" = holdfast-tests::suites ]; then
                suite=$(suites | awk -F '|' -v module="${name%%::*}" '$3 == module { print $1 }')
                [ -n "$suite" ] || fail "no suite runs $name; name its module in the table SUITES"
                say "$program $name: ./x test $suite"
            elif [ -z "${HOLDFAST_BROWSER:-}" ]; then
                say "$program $name: HOLDFAST_BROWSER=PATH_OF_CHROMIUM ./x test --all"
            fi
        done
    cargo nextest list --workspace --locked --cargo-quiet --message-format oneline -E "$DEAREST_GUESTS" | sed 's|$|: ./x test guests|'
}

# Prints the filter for `./x test`. Of the test programs that start other programs, it has only the promises' scenarios.
quick_tests() {
    local slow='package(holdfast-tests) & kind(test) - binary_id(holdfast-tests::repository)'
    slow+=' | binary_id(holdfast-backup::repository) | binary_id(holdfast-qemu::real) | binary_id(holdfast-recorder::host)'
    slow+=' | binary_id(holdfast-cluster-sim::histories)'
    echo "not ($slow) | $(sed -n 's/^[^#].*/test(=&)/p' tests/promises.txt | paste -sd '|')"
}

# Succeeds if nextest selects a test with these arguments.
selects_tests() {
    local tests
    tests=$(cargo nextest list --workspace --locked --cargo-quiet --message-format oneline "$@") || bad "nextest cannot list the tests; see above"
    [ -n "$tests" ]
}

# Lets the tests that need a browser run, if there is one. They are marked as ignored. Sets the caller's arrays.
use_browser() {
    # The lock starts this command again. That run would take the exported name for the user's own browser, and not install it.
    lock_tests

    if [ -z "${HOLDFAST_BROWSER:-}" ] && is_available $BROWSER; then
        packages=("$BROWSER")
        export HOLDFAST_BROWSER=$BROWSER
    fi
    [ -z "${HOLDFAST_BROWSER:-}" ] || ignored=(--run-ignored all)
}

# Prints the filterset for a name, or for a filterset.
filterset_of() { if [[ $1 == *\(* ]]; then echo "($1)"; else echo "test(~$1)"; fi; }

# ---- running and reporting ---------------------------------------------------------------------------------

# Reads nextest's output; prints its totals as "passed failed skipped".
totals_of() {
    sed 's/\x1b\[[0-9;]*m//g' "$1" | awk '
        /^ *Summary \[/ { for (i = 2; i <= NF; i++) { if ($i ~ /^passed/) p += $(i - 1); if ($i ~ /^failed/) f += $(i - 1)
                          if ($i ~ /^timed/) f += $(i - 1); if ($i ~ /^skipped/) s += $(i - 1) } }
        END { print p + 0, f + 0, s + 0 }'
}

# Tests the provider and the collection at the same time, because both wait for much of it. Unlike a background
# job, the pipeline ends at Ctrl-C.
test_integrations() {
    local log=$HOLDFAST_RECORD/provider.log status=0
    install_packages zip
    { test_provider "$HOLDFAST_RECORD/skipped" >"$log" 2>&1; } | test_ansible lint modules || status=1
    cat "$log"
    return $status
}

run_tests() {
    local log failed=0 passed broken left_out skipped flaky='' ignored=() packages=() filter began
    if cut -d '|' -f 1 <(suites) | grep -xF -- "${1:-}" >/dev/null; then run_suite "$@"; return; fi
    case ${1:-} in
    "" | --all) [ $# -le 1 ] || bad "test $1 takes no further arguments" ;;&
    ansible) run_ansible_tests "${@:2}"; return ;;
    "")
        filter=$(quick_tests)
        build_tests_beside prepare_quick_tests ;;
    --all)
        filter="not (binary(suites) | $DEAREST_GUESTS)"
        use_browser
        build_tests "${packages[@]}" ;;
    terraform) run_provider_tests "${@:2}"; return ;;
    -h | --help) usage; return ;;
    -*) bad "test has no option $1; ./x help shows what it takes" ;;
    *)
        filter=$(filterset_of "$1")
        while [[ ${2:--} != -* ]]; do
            filter+=" | $(filterset_of "$2")"
            set -- "$1" "${@:3}"
        done
        filter="($filter) - binary(suites)"
        # A warning or an unformatted line must not keep a test from running in the middle of an edit.
        lints=no
        build_tests_beside prepare_quick_tests
        selects_tests --run-ignored all -E "$filter" || bad "'$1' is no suite, and no test outside the suites has it in its name; \
select a crate with 'package(NAME)', or a test program with 'binary(NAME)'; ./x help lists the suites"
        if selects_tests --run-ignored all -E "($filter) - ($(quick_tests))" || selects_tests --run-ignored only -E "$filter"; then
            use_browser
            build_tests "${packages[@]}"
        fi ;;
    esac

    clusters_in_memory
    log=$(mktemp)
    began=$(machine_seconds)
    # Without a seed, property tests would try other inputs in each run.
    export PROPTEST_RNG_SEED=1
    touch "$HOLDFAST_RECORD/timeouts"
    NEXTEST_TEST_THREADS=$(($(nproc) * 3)) HOLDFAST_METER=$(target_dir)/debug/holdfast-meter HOLDFAST_TIMEOUTS=$HOLDFAST_RECORD/timeouts \
        cargo nextest run --workspace --locked "${ignored[@]}" -E "$filter" "${@:2}" 2>&1 | tee "$log" || failed=1

    read -r passed broken left_out < <(totals_of "$log")
    if repeat_timeouts "$HOLDFAST_RECORD/timeouts" "$broken"; then
        flaky=$(cat "$HOLDFAST_RECORD/timeouts")
        passed=$((passed + broken)) broken=0 failed=0
    fi

    touch "$HOLDFAST_RECORD/skipped"
    [ "${1:-}" != --all ] || ignored_tests >>"$HOLDFAST_RECORD/skipped" || failed=1
    keep_what_failed
    [ "${1:-}" != --all ] || test_integrations || failed=1

    skipped=$(sort -u "$HOLDFAST_RECORD/skipped")
    # nextest does not count the tests of a program that its filter leaves out.
    [ "${1:-}" != --all ] || left_out=$(grep -c . <<<"$skipped" || true)
    rm -f "$log"

    # A failed build or a crashed runner reports no failed test, so count it as one.
    if [ $failed = 1 ] && [ "$broken" = 0 ]; then broken=1; fi

    [ -z "$skipped" ] || say "" "Skipped tests, each with the way to run it:" "$skipped"
    [ -n "${1:-}" ] || say "" "Most scenarios did not run; ./x test --all runs them."
    say "" "./x help says which suite to run after which change. ./x sim runs all of the simulator's seeds."
    if [ -s "$HOLDFAST_RECORD/figures" ]; then
        say "" "Measurements taken while other tests ran (./x test stalls measures in isolation and enforces the goals):"
        sort -u "$HOLDFAST_RECORD/figures"
    fi
    show_costs "$began"
    [ "${1:-}" != --all ] || show_budgets
    if [ -s "$HOLDFAST_RECORD/wrong" ]; then
        say "" "Wrong results:"
        cat "$HOLDFAST_RECORD/wrong"
        [ "$broken" != 0 ] || broken=1
    fi
    [ -z "$flaky" ] || say "" "Flaky tests that timed out, and then passed $REPEATS times by themselves; fix them:" "$flaky"

    say ""
    say "$passed passed, $broken failed, $left_out skipped, $(printf '%s' "$flaky" | grep -c . || true) flaky"
    [ "$broken" = 0 ] && [ "$passed" -gt 0 ]
}
