#!/usr/bin/env bash
# Runs a test for nextest. Records its cost, and whether it has failed only by a timeout (docs/design/build.md#timeouts).
set -uo pipefail

# Words that make a panic a timeout: the tests' own mark (tests/src/wait.rs), and the timeout errors of tokio, of
# sockets, and of the control plane, as `unwrap`, `expect` and `assert_eq` print them.
readonly TIMEOUT='\[timeout\]|Elapsed\(\(\)\)|kind: WouldBlock|TimedOut|(: |Err\()(Unavailable|Unknown)\)?$'
# Start of the line that reports a wrong result (tests/src/record.rs), even from another thread or after a timeout.
readonly WRONG='^wrong result: '
# The test programs that wait for real processes or clocks. A timeout in any other is as certain as its other failures.
readonly WAITING='^holdfast(-(tests|powercut|api|backup|consensus|net|disk|qemu|daemon|server|host|storage|access|image-files|vms|imports|backups|observe|operations|cli))?(::|$)'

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

name="${NEXTEST_BINARY_ID:-} ${NEXTEST_TEST_NAME:-}"
[ -z "${HOLDFAST_METER:-}" ] || set -- "$HOLDFAST_METER" "$name" "$@"
unset HOLDFAST_METER
[[ -n ${HOLDFAST_TIMEOUTS:-} && ${NEXTEST_BINARY_ID:-} =~ $WAITING ]] || exec "$@"

log=$(mktemp)
# nextest signals the whole process group. The trap runs when the test has ended.
trap 'printf "\n[timeout] nextest ended the test\n" >>"$log"' TERM INT
"$@" 2>>"$log"
status=$?

cat "$log" >&2
[ $status = 0 ] || ! timed_out || echo "$name" >>"$HOLDFAST_TIMEOUTS"
rm -f "$log"
exit $status
