#!/usr/bin/env bash
# Runs one attempt of a test for nextest, and refuses a retry unless the previous attempt timed out (docs/design/build.md#timeouts).
#
# nextest retries every failure. This script therefore keeps the standard error of a failed attempt, and the next
# attempt reads it first. If it shows anything but a timeout, that attempt fails without running the test.
set -uo pipefail

# Words that make a panic a timeout: the tests' own mark (tests/src/wait.rs), and the timeout errors of tokio, of
# sockets, and of the control plane, as `unwrap`, `expect` and `assert_eq` print them.
readonly TIMEOUT='\[timeout\]|Elapsed\(\(\)\)|kind: WouldBlock|TimedOut|(: |Err\()(Unavailable|Unknown)\)?$'
# Start of the line that reports a wrong result (tests/src/record.rs), even from another thread or after a timeout.
readonly WRONG='^wrong result: '

# Prints the message of the first panic. Later panics are usually its consequences.
first_panic() {
    awk 'found && /^(note: run with|stack backtrace:|thread .* panicked at )/ { exit }
         /thread .* panicked at / { found = 1 }
         found' "$log"
}

timed_out() {
    local panic; panic=$(first_panic)
    ! grep -aq "$WRONG" "$log" || return 1
    # Without a panic, the test crashed or was ended by nextest.
    [ -n "$panic" ] || { grep -aq '^\[timeout\] nextest' "$log"; return; }
    # The right side of `assert_eq` is the expected value, not what happened.
    grep -av '^ *right: ' <<<"$panic" | grep -aE "$TIMEOUT" >/dev/null
}

# `./x test` records the cost of each attempt.
[ -z "${HOLDFAST_METER:-}" ] || set -- "$HOLDFAST_METER" "${NEXTEST_BINARY_ID:-} ${NEXTEST_TEST_NAME:-}" "$@"
unset HOLDFAST_METER

attempt=${NEXTEST_ATTEMPT:?} attempts=${NEXTEST_TOTAL_ATTEMPTS:?}
[ "$attempts" -gt 1 ] || exec "$@"
log=${TMPDIR:-/tmp}/holdfast-attempt-$(md5sum <<<"${NEXTEST_RUN_ID:?} $*" | cut -c -32)

if [ "$attempt" -gt 1 ] && ! timed_out; then
    { echo "Not run again, because this failure was not a timeout:"; grep -a "$WRONG" "$log"; first_panic; } >&2
    status=1
else
    : >"$log"
    # nextest signals the whole process group. The trap runs when the test has ended.
    trap 'printf "\n[timeout] nextest ended the test\n" >>"$log"' TERM INT
    "$@" 2>>"$log"
    status=$?
    cat "$log" >&2
fi
if [ $status = 0 ] || [ "$attempt" = "$attempts" ]; then rm -f "$log"; fi
exit $status
