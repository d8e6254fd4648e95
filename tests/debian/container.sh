# Functions for the tests that boot a clean Debian in a container. A test sets `work` to a new folder, sources this
# file, unpacks a system into $root, and sets `number` to its release. The container and the folder end with the test.
# shellcheck shell=bash disable=SC2034,SC2154
readonly RELEASES="12:bookworm 13:trixie"
readonly WAIT_SECONDS=120
root=$work/root log=$work/log container=""

clean_up() {
    if [ -n "$container" ]; then
        kill -TERM "$container" && sleep 1 && kill -TERM "$container" || true # the second signal skips the clean shutdown
        wait "$container" || true
    fi 2>/dev/null
    rm -rf --one-file-system "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

fail() { printf '%s: %s\n' "${0##*/}" "$1" >&2; exit 1; }
# Runs a command that must succeed. The first argument describes the property that it checks.
check() {
    local sentence=$1
    shift
    if "$@" >"$log" 2>&1 </dev/null; then echo "  ok  $sentence"; return; fi
    tail -n 30 "$log" >&2
    fail "Debian $number: it does not hold that $sentence"
}
not() { ! "$@"; }
until_it_does() {
    local deadline=$((SECONDS + WAIT_SECONDS))
    until "$@"; do [ $SECONDS -lt $deadline ] || return 1; sleep 0.2; done
}

offline() { env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive chroot "$root" "$@"; }

boot() {
    # --register=no and --keep-unit make this work without systemd-machined. The system calls are the guard's sensors.
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn -q --register=no --keep-unit --private-network --timezone=off --console=pipe \
        --system-call-filter='fanotify_init fanotify_mark perf_event_open' --machine="holdfast-$1" -D "$root" -b >"$work/console" 2>&1 </dev/null &
    container=$!
    until_it_does booted || { cat "$work/console" >&2; fail "Debian $number does not boot in systemd-nspawn"; }
}
booted() { [[ $(inside systemctl is-system-running 2>/dev/null) =~ ^(running|degraded)$ ]]; }
inside() {
    local init; init=$(pgrep -P "$container" -x systemd) || return 1
    nsenter --all --target "$init" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive "$@"
}
shut_down() {
    inside systemctl poweroff >"$log" 2>&1 || true
    wait "$container" || true
    container=""
}
