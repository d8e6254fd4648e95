# shellcheck shell=bash
# The demo cluster on this machine: `./x up`, `status`, `kill`, `start`, `intrude`, `down`, `clean` and `holdfast`.
#
# `up` only calls the commands that a real host uses: holdfast init, join, host run, volume create and status. Its only
# state is in the cluster's directory.

readonly VOLUME=demo VOLUME_SIZE=4G IQN=iqn.2026-11.io.holdfast
readonly MAX_HOSTS=7 DEFAULT_HOSTS=3 DEFAULT_DISK_SIZE=6G
readonly READY_SECONDS=60 HEALTHY_SECONDS=5 STOP_SECONDS=20
# Ports that a host opens on its own loopback address: iSCSI, NBD, control traffic, data traffic, API, metrics.
readonly PORTS="3260 10809 7400 7401 7402 7403"
readonly MARKER=.holdfast-demo
# Time for which a request of the web console waits for the backup worker's build. The daemon gives it 50 s in all.
readonly WORKER_WAIT_SECONDS=40

# ---- arguments -------------------------------------------------------------------------------------------

dir=$root/.holdfast hosts= size= detach=no host= only_daemon=no guards_machine=no
[ -z "${HOLDFAST_DEMO_DIR:-}" ] || dir=$(cd "$called_from" && realpath -m -- "$HOLDFAST_DEMO_DIR")
parse_cluster_arguments() {
    local verb=$1 wanted=$2
    shift 2
    while [ $# -gt 0 ]; do
        case $1 in
        --dir) [ $# -ge 2 ] && [ -n "$2" ] || bad "--dir needs a directory"; dir=$(cd "$called_from" && realpath -m -- "$2"); shift ;;
        --hosts | --size)
            [ "$verb" = up ] || bad "$1 applies only to up"
            [ $# -ge 2 ] || bad "$1 needs a value"
            if [ "$1" = --hosts ]; then hosts=$2; else size=$2; fi
            shift ;;
        --detach) [ "$verb" = up ] || bad "--detach applies only to up"; detach=yes ;;
        --guard-machine) [ "$verb" = up ] || bad "--guard-machine applies only to up"; guards_machine=yes ;;
        --daemon) [ "$verb" = kill ] || bad "--daemon applies only to kill"; only_daemon=yes ;;
        -h | --help) usage; exit 0 ;;
        -*) bad "$verb has no option $1; ./x help lists them" ;;
        *) [ "$wanted" = host ] && [ -z "$host" ] || bad "$verb does not take '$1'; ./x help shows what it takes"; host=$1 ;;
        esac
        shift
    done

    case $dir in *[[:space:]]*) bad "the cluster's path must not contain spaces: $dir" ;; esac
    # The daemons of another account would write files that the owner can neither read nor remove.
    if [ -e "$dir/$MARKER" ] && [ ! -O "$dir/$MARKER" ] && [[ "$(id -u) $verb" != "0 "@(status|down|clean) ]]; then
        bad "the cluster in $dir belongs to $(stat -c %U "$dir/$MARKER"); use that account, or remove it with ./x clean as root"
    fi

    if [ -n "$hosts" ]; then
        [[ $hosts =~ ^[1-9][0-9]?$ ]] && [ "$hosts" -le $MAX_HOSTS ] || bad "--hosts takes 1 to $MAX_HOSTS, not '$hosts'"
    fi
    if [ -n "$size" ]; then
        size=${size%iB} size=${size%B}
        [[ $size =~ ^[1-9][0-9]{0,5}[MGT]$ ]] || bad "--size takes a number and M, G or T, such as 6G, not '$size'"
        [ "$(bytes "$size")" -ge "$(bytes 1024M)" ] || bad "--size must be at least 1G, not $size"
    fi

    if [ "$wanted" = host ]; then
        [[ $host =~ ^[1-9]$ ]] || bad "$verb takes a host's number, as in ./x $verb 2"
        [ -d "$(host_dir "$host")" ] || bad "no host $host in $dir; ./x status lists the hosts"
    fi
}

bytes() { # 6G -> 6442450944
    local n=${1%?}
    case $1 in *M) echo $((n << 20)) ;; *G) echo $((n << 30)) ;; *T) echo $((n << 40)) ;; esac
}
human() { awk -v b="$1" 'BEGIN { if (b >= 2^30) printf "%.1f GiB", b / 2^30; else printf "%.0f MiB", b / 2^20 }'; }

# ---- the backup worker -------------------------------------------------------------------------------------

# The backup worker takes a tenth of the build, so the demo builds it at its first use. Until then, the daemons find a
# stand-in on their PATH, which calls `run_backup_worker`.
prepare_backup_worker() {
    [ ! -x "$(program_path $BACKUP_WORKER)" ] || build_programs $BACKUP_WORKER
    mkdir -p "$dir/bin"
    printf '#!/usr/bin/env bash\nexec %q backup-worker\n' "$root/x" >"$dir/bin/$BACKUP_WORKER"
    chmod +x "$dir/bin/$BACKUP_WORKER"
}

# Builds the backup worker, and becomes it. If that takes too long, it answers the daemon while the build goes on.
run_backup_worker() {
    local worker deadline=$((SECONDS + WORKER_WAIT_SECONDS)) why="is still building its backup worker; try again in a minute"
    worker=$(program_path $BACKUP_WORKER)
    (umask 022 && build_if_missing $BACKUP_WORKER) >&2 </dev/null &
    while kill -0 $! 2>/dev/null && [ $SECONDS -lt $deadline ]; do sleep 0.2; done

    if ! kill -0 $! 2>/dev/null; then
        if wait $! && [ -x "$worker" ]; then cd "$called_from" && exec "$worker"; fi
        why="cannot build its backup worker; see daemon.log in the host's directory"
    fi
    printf '{"Done":{"Err":{"kind":"storage","message":"the demo %s"}}}\n' "$why"
}

# ---- one host --------------------------------------------------------------------------------------------

host_dir() { echo "$dir/host$1"; }
host_numbers() { local d; for d in "$dir"/host[1-9]; do [ -d "$d" ] && echo "${d##*host}"; done; return 0; }
set_up() { [ -e "$(host_dir "$1")/holdfast.toml" ]; }
holdfast() { local n=$1; shift; "$(binary)" "$@" --dir "$(host_dir "$n")"; }

# Prints the PID in file $1 if that process is running. Its command line must contain $2, because PIDs are reused.
running_pid() {
    local pid; pid=$(cat "$1" 2>/dev/null) || return 1
    [ -n "$pid" ] && { tr '\0' ' ' <"/proc/$pid/cmdline"; } 2>/dev/null | grep -qF "$2 " || return 1
    echo "$pid"
}

# Waits until these signalled processes have exited, and kills those that are left after STOP_SECONDS. A process loses its
# command line with its first thread, but keeps its ports and files until the last one. Fails if a process cannot be killed.
wait_for_exit() {
    local pid deadline=$((SECONDS + STOP_SECONDS))
    for pid; do
        while grep -qsP '^State:\t[^ZX]' "/proc/$pid"/task/*/status; do
            [ $SECONDS -lt $((deadline + STOP_SECONDS)) ] || fail "process $pid does not exit, even after SIGKILL; it may wait for a disk"
            [ $SECONDS -lt $deadline ] || kill -KILL "$pid" 2>/dev/null || true
            sleep 0.02
        done
    done
}

daemon_pid() { running_pid "$(host_dir "$1")/daemon.pid" "host run --dir $(host_dir "$1")"; }
guard_pid() { running_pid "$dir/guard.pid" "guard watch --state $dir/guard"; }
may_be_root() { [ "$(id -u)" = 0 ] || { command -v sudo >/dev/null && { sudo -n true 2>/dev/null || { [ -t 0 ] && sudo -v; }; }; }; }
# Prints the words that give a command a network of its own, so that it sees no port and no traffic of this machine.
apart() { if as_root unshare --net true 2>/dev/null; then echo unshare --net; fi; }

# Makes the tree that stands for host 1's system. Like a real one it belongs to root, or the guard would report that.
make_host_tree() {
    # shellcheck disable=SC2016 # the inner shell expands these
    as_root sh -ec 'umask 022; mkdir -p "$0/etc/cron.d" "$0/var/lib/dpkg"; cd "$0"
        echo host-1 >etc/hostname
        echo root:x:0:0::/:/bin/sh >etc/passwd
        echo "17 * * * * root cd / && run-parts --report /etc/cron.hourly" >etc/crontab
        : >var/lib/dpkg/status' "$dir/host"
}

# Starts the guard of host 1. It changes nothing outside the cluster's directory.
start_guard() {
    ! guard_pid >/dev/null || return 0
    [ "$(id -u)" = 0 ] || say "The guard needs root's rights, because only then does the kernel name the author of a change."
    may_be_root || { say "The guard was not started."; return 0; }

    local tree=/ wrapper= socket deadline=$((SECONDS + READY_SECONDS))
    socket=$(host_dir 1)/guard.sock
    [ -d "$dir/host" ] || [ $guards_machine = yes ] || make_host_tree
    if [ -d "$dir/host" ]; then tree=$dir/host wrapper=$(apart); fi

    rm -f "$socket"
    touch "$dir/guard.pid" "$dir/guard.log"
    # shellcheck disable=SC2016,SC2086 # the inner shell expands these; a list of words
    as_root sh -c 'setsid "$@" >>"$0.log" 2>&1 </dev/null & echo $! >"$0.pid"' "$dir/guard" \
        $wrapper "$(binary)" guard watch --state "$dir/guard" --socket "$socket" "$tree"

    # The guard serves its socket as soon as it has recorded the files.
    until [ -S "$socket" ] && guard_pid >/dev/null; do
        [ -e "/proc/$(cat "$dir/guard.pid")" ] && [ $SECONDS -lt $deadline ] ||
            { say "The guard did not start; see $dir/guard.log"; return 0; }
        sleep 0.05
    done

    as_root chown -h "$(id -u)" "$socket"
}

stop_guard() {
    local pid deadline=$((SECONDS + STOP_SECONDS))
    pid=$(guard_pid) || return 0
    may_be_root || fail "the guard runs as root, and was not stopped; as root: kill $pid"

    while guard_pid >/dev/null; do
        as_root kill "-$([ $SECONDS -lt $deadline ] && echo TERM || echo KILL)" "$pid" 2>/dev/null || true
        sleep 0.05
    done
    wait_for_exit "$pid"
}

port_in_use() { (exec 3<>"/dev/tcp/$1/$2") 2>/dev/null; }

start_daemon() {
    local n=$1 d port; d=$(host_dir "$1")
    daemon_pid "$n" >/dev/null && return 0
    for port in $PORTS; do
        port_in_use "127.0.0.$n" "$port" && fail "127.0.0.$n:$port is in use by another process (another cluster? ./x down --dir DIR)"
    done
    PATH=$PATH:/usr/sbin:$dir/bin setsid "$(binary)" host run --dir "$d" --guard-socket "$d/guard.sock" >>"$d/daemon.log" 2>&1 </dev/null &
    echo $! >"$d/daemon.pid"
    # Wait for the exec. Before it, the child has this script's command line and would count as dead.
    until daemon_pid "$n" >/dev/null || ! kill -0 "$!" 2>/dev/null; do sleep 0.01; done
}

wait_ready() {
    local n=$1 deadline=$((SECONDS + READY_SECONDS))
    until holdfast "$n" status --json >/dev/null 2>&1; do
        if ! daemon_pid "$n" >/dev/null || [ $SECONDS -ge $deadline ]; then
            tail -n 5 "$(host_dir "$n")/daemon.log" >&2
            daemon_pid "$n" >/dev/null ||
                fail "host $n's daemon ended; its log is $(host_dir "$n")/daemon.log; ./x clean removes a cluster that an older build has made"
            fail "host $n did not come up within $READY_SECONDS s; its log is $(host_dir "$n")/daemon.log"
        fi
        sleep 0.1
    done
}

# Prints the PID and the working directory of each process that this account may inspect.
working_directories() { find /proc/[0-9]*/cwd -maxdepth 0 -printf '%h %l\n' 2>/dev/null | sed 's|^/proc/||' || true; }

# Prints the PIDs of host $1's VMs. Their working directories are under the host's directory.
vm_pids() {
    local pid at vms; vms=$(host_dir "$1")/vms/
    while read -r pid at; do
        if [[ $at/ == "$vms"* ]]; then echo "$pid"; fi
    done < <(working_directories)
}
kill_vms() {
    local n pids
    for n in "$@"; do
        pids=$(vm_pids "$n")
        # shellcheck disable=SC2086 # a list of PIDs; some may have exited already
        [ -z "$pids" ] || { kill -KILL $pids 2>/dev/null || true; wait_for_exit $pids; }
    done
}

# Stops the daemons of the given hosts together: with SIGTERM first, then by force.
stop_daemons() {
    local n pid pids=()
    for n in "$@"; do
        if pid=$(daemon_pid "$n") && kill -TERM "$pid" 2>/dev/null; then pids+=("$pid"); fi
    done
    wait_for_exit "${pids[@]}"
    for n in "$@"; do rm -f "$(host_dir "$n")/daemon.pid"; done
}

answering_host() { local n; for n in $(host_numbers); do holdfast "$n" status --json >/dev/null 2>&1 && { echo "$n"; return 0; }; done; return 1; }

# ---- commands for the demo cluster -----------------------------------------------------------------------

claim_dir() {
    if [ -e "$dir" ] && [ ! -e "$dir/$MARKER" ]; then
        [ -d "$dir" ] && [ -z "$(ls -A "$dir")" ] || bad "$dir is not empty and holds no demo cluster; choose another --dir"
    fi
    mkdir -p "$dir" 2>/dev/null && touch "$dir/$MARKER" 2>/dev/null || fail "cannot write to $dir"
}

require_ours() { [ -e "$dir/$MARKER" ] || bad "no demo cluster in $dir; ./x up starts one"; }

check_room() {
    local fresh=$1 each free
    [ "$fresh" -gt 0 ] || return 0
    each=$(bytes "$size") free=$(df -PB1 "$dir" | awk 'NR == 2 { print $4 }')
    if [ $((each * fresh)) -gt "$free" ]; then
        [ "$(ls -A "$dir")" != $MARKER ] || rm -r "$dir"
        bad "$fresh disks of $(human "$each") need $(human $((each * fresh))), but $dir has $(human "$free") free; give a smaller --size or another --dir"
    fi
}

set_up_host() {
    local n=$1 d token; d=$(host_dir "$1")
    set_up "$n" && return 0
    rm -rf "$d" # left by an interrupted attempt: a complete host has a configuration file
    if [ "$n" = 1 ]; then
        holdfast 1 init --addr 127.0.0.1 --disk "$d/disk.img:$size" --name demo --json >/dev/null || fail "init failed"
    else
        token=$(holdfast 1 join-token create --json | sed -n 's/.*"token": *"\([^"]*\)".*/\1/p' | head -n 1)
        [ -n "$token" ] || fail "host 1 gave no join token"
        holdfast "$n" join "$token" --addr "127.0.0.$n" --disk "$d/disk.img:$size" --json >/dev/null || fail "host $n could not join"
    fi
}

up() {
    parse_cluster_arguments up none "$@"
    local n have fresh=0 existing=0
    claim_dir
    for n in $(host_numbers); do if set_up "$n"; then existing=$n; fi; done

    # Resume an interrupted attempt.
    have=${hosts:-$(cat "$dir/$MARKER")}
    [ "${have:-0}" -ge "$existing" ] || [ -n "$hosts" ] || have=$existing
    [ "${have:-0}" -gt 0 ] || have=$DEFAULT_HOSTS
    [ "$have" -ge "$existing" ] || bad "the cluster in $dir has $existing hosts; --hosts can only add to them (./x clean removes it)"

    if [ -d "$dir/host" ]; then
        [ $guards_machine = no ] || bad "the guard in $dir has a tree of its own; --guard-machine needs ./x clean first"
    elif [ -d "$dir/guard" ] && [ $guards_machine = no ]; then
        bad "the guard in $dir watches this machine; give --guard-machine to go on with that, or run ./x clean"
    fi

    size=${size:-$DEFAULT_DISK_SIZE}
    for ((n = 1; n <= have; n++)); do set_up "$n" || fresh=$((fresh + 1)); done
    check_room "$fresh"

    echo "$have" >"$dir/$MARKER"
    # shellcheck disable=SC2086 # lists of words
    install_packages $BUILD_PACKAGES $CLIENT_PACKAGES $VM_PACKAGES
    install_toolchain
    build_programs holdfast{,-guard,-diagnose}
    prepare_backup_worker
    make_image

    say "Starting $have host$([ "$have" = 1 ] || echo s)"
    for ((n = 1; n <= existing; n++)); do if set_up "$n"; then start_daemon "$n"; fi; done
    for ((n = 1; n <= have; n++)); do
        set_up_host "$n"
        start_daemon "$n"
        wait_ready "$n"
    done

    create_volume $((have < 3 ? have : 3))
    add_image
    start_guard

    wait_healthy
    how_to_use "$have"
    if [ "$detach" = yes ] || [ ! -t 1 ]; then status_text; else watch_status; fi
}

# Retries, because on a busy host the request may time out with an unknown outcome.
create_volume() {
    local said deadline=$((SECONDS + READY_SECONDS))
    until said=$(holdfast 1 volume create $VOLUME --size $VOLUME_SIZE --copies "$1" 2>&1 >/dev/null) ||
        [[ $said == *"there is a volume named"* ]]; do
        [[ $said == *"may or may not have been made"* ]] && [ $SECONDS -lt $deadline ] || fail "the volume was not created: $said"
    done
}

# Retries until the hosts have reported their VM capabilities, shortly after they start.
add_image() {
    local said deadline=$((SECONDS + READY_SECONDS))
    until said=$(holdfast 1 image add $IMAGE "$(image_file)" 2>&1 >/dev/null) || [[ $said == *"there is an image named"* ]]; do
        [ $SECONDS -lt $deadline ] || fail "the image was not added: $said"
        sleep 0.2
    done
}

# Waits briefly, so that the first status does not show segments that are still activating.
wait_healthy() {
    local deadline=$((SECONDS + HEALTHY_SECONDS))
    until holdfast 1 status 2>/dev/null | grep -q '^health *healthy' || [ $SECONDS -ge $deadline ]; do sleep 0.1; done
}

how_to_use() {
    local n last=$1 at="" iscsi=127.0.0.1 other=127.0.0.$1 cli=./holdfast
    [ "$called_from" = "$root" ] || cli=$(printf %q "$root/holdfast")
    [ "$dir" = "$root/.holdfast" ] || at=" --dir $dir" cli="HOLDFAST_DEMO_DIR=$dir $cli"

    say "" "Volume $VOLUME ($VOLUME_SIZE) is served by every host:"
    for ((n = 1; n <= last; n++)); do
        say "  iscsi://127.0.0.$n:3260/$IQN:$VOLUME/0    nbd://127.0.0.$n:10809/$VOLUME"
    done

    cat <<EOT

Use it:
  iscsi-ls -s iscsi://$iscsi:3260
  nbdinfo nbd://$other:10809/$VOLUME
  qemu-io -f raw -c 'write -P 0x5a 1M 64k' nbd://$iscsi:10809/$VOLUME
  qemu-io -f raw -c 'read -P 0x5a 1M 64k' iscsi://$other:3260/$IQN:$VOLUME/0
  qemu-img convert -n -f raw -O raw DISK.img nbd://$iscsi:10809/$VOLUME
  nbdcopy --progress nbd://$other:10809/$VOLUME copy.img
  fio --name=try --ioengine=nbd --uri=nbd://$iscsi:10809/$VOLUME --rw=randwrite --bs=4k --iodepth=32 --size=1G --time_based --runtime=10
EOT

    cat <<EOT

Run a virtual machine (Ctrl-] leaves its console):
  $cli vm run $IMAGE web --memory 256M --console
EOT
    if [ "$last" -gt 1 ]; then
        cat <<EOT

Test a failure while a client writes:
  ./x kill $last$at     cut host $last's power: its VMs restart elsewhere         ./x start $last$at    bring it back
EOT
    fi

    if guard_pid >/dev/null && [ -d "$dir/host" ]; then
        say "" "The guard of host 1 watches $dir/host, and not this machine. Plant a cron job there:" "  ./x intrude$at"
    elif guard_pid >/dev/null; then
        say "" "The guard of host 1 watches this machine:" "  $cli guard check"
    fi

    cat <<EOT

  ./x status$at     ./x down$at  (keeps the data)     ./x clean$at  (removes it)
  Manage the cluster: $cli status
EOT

    say "" "Open the web console (the browser warns once about the self-signed certificate):"
    holdfast 1 web-console | sed 's/^/  /'
    say "  Another link: $cli web-console"
    say ""
}

status_text() {
    local n answering pid
    if answering=$(answering_host); then
        holdfast "$answering" status 2>&1 || true
        say ""
        holdfast "$answering" vm ls 2>&1 || true
    else
        say "No host answers."
    fi

    say ""
    for n in $(host_numbers); do
        if pid=$(daemon_pid "$n"); then say "  host $n  127.0.0.$n  process $pid"; else say "  host $n  127.0.0.$n  not running (./x start $n)"; fi
    done
}

# Shows the status every second until Ctrl-C. A child that ignores SIGINT prints it, while this process only waits.
# During a command substitution, bash could lose the signal or treat it as a failure.
watch_status() {
    trap '' INT
    show_status &
    local shows=$!
    trap 'kill $shows || true; wait $shows || true; printf "\nThe cluster keeps running; ./x down stops it.\n"; exit 0' INT
    wait $shows || true
}

show_status() {
    local text lines=0
    while kill -0 $$ 2>/dev/null; do # exit together with the parent, even if it is killed
        text=$(status_text)
        [ $lines -eq 0 ] || printf '\033[%dA\033[J' $lines
        printf '%s\n\nPress Ctrl-C to exit; the cluster keeps running.\n' "$text"
        lines=$(($(printf '%s\n' "$text" | wc -l) + 2))
        sleep 1
    done
}

status() {
    parse_cluster_arguments status none "$@"
    require_ours
    status_text
    answering_host >/dev/null
}

# Plants a job in the guard's tree, and shows the alarm.
intrude() {
    parse_cluster_arguments intrude none "$@"
    require_ours
    guard_pid >/dev/null && daemon_pid 1 >/dev/null || fail "host 1 or its guard is not running; ./x up starts them, the guard with root's rights"
    [ -d "$dir/host" ] || fail "the guard in $dir watches this machine, where ./x plants nothing; ./x clean and ./x up give it a tree"

    # Each job is new, because the guard does not report one that the visitor has accepted.
    local miner=/tmp/.miner-$$ deadline=$((SECONDS + READY_SECONDS))
    say "Adding this line to $dir/host/etc/crontab, which no cron reads:"
    printf '    '
    echo "* * * * * root $miner" | as_root tee -a "$dir/host/etc/crontab"

    until holdfast 1 status 2>/dev/null | grep -F "$miner" >/dev/null; do
        [ $SECONDS -lt $deadline ] || fail "the cluster raised no alarm within $READY_SECONDS s; see ./x status and $dir/guard.log"
        sleep 0.2
    done

    say "" "The cluster has raised an alarm. This is what ./holdfast guard check says:" ""
    (run_holdfast guard check) || [ $? = 1 ]
}

# Prints the words of a command line that are neither options nor the values of global options, one per line.
words_of() {
    while [ $# -gt 0 ]; do
        case $1 in
        --dir | --connect | --token-file) [ $# = 1 ] || shift ;;
        -*) ;;
        *) say "$1" ;;
        esac
        shift
    done
}

# Succeeds if a command line of `holdfast guard` is about the demo's guard, because it names no tree, history or host.
# The caller's array `words` has the result of words_of.
is_for_demo_guard() {
    case " $* " in *" --root"* | *" --state"* | *" --host"* | *" --help "* | *" -h "*) return 1 ;; esac
    case ${words[1]:-help} in
    help) return 1 ;;
    check | baseline | watch | repair) [ ${#words[@]} = 2 ] ;;
    esac
}

# Runs the command line. Without HOLDFAST_DIR or --dir, it talks to the first host whose daemon is running.
run_holdfast() {
    local n running= needs_cluster=yes wrapper=() words noun
    mapfile -t words < <(words_of "$@")
    noun=${words[0]:-}

    # The guard's own default is this machine, which a visitor must name.
    if [ "$noun" = guard ] && [ "${HOLDFAST_GUARD_STATE:-$dir/guard}" = "$dir/guard" ] && is_for_demo_guard "$@"; then
        [ -d "$dir/guard" ] || fail "the demo has no guard, and ./x up starts one; to check this machine, run ./holdfast guard check /"
        [ "$(id -u)" = 0 ] || wrapper=(sudo env "HOLDFAST_GUARD_STATE=$dir/guard")
        # shellcheck disable=SC2207 # a list of words
        [ ! -d "$dir/host" ] || wrapper+=($(apart))
    fi

    case $noun in
    help | completions | manual | config | recording) needs_cluster=no ;;
    diagnose | collect | guard)
        needs_cluster=no
        [ ! -d "$dir/guard" ] || export HOLDFAST_GUARD_STATE=${HOLDFAST_GUARD_STATE:-$dir/guard}
        { build_if_missing holdfast; build_if_missing "holdfast-${noun/collect/diagnose}"; } >&2 ;;
    esac
    [ -x "$(binary)" ] || fail "holdfast is not built; ./x up builds it"

    case " $* " in *" --dir"* | *" --connect"* | *" --help "* | *" -h "* | *" --version "* | "  ") needs_cluster=no ;; esac
    for n in $(host_numbers); do if daemon_pid "$n" >/dev/null; then running=${running:-$n}; fi; done
    [ -n "$running${HOLDFAST_DIR:-}" ] || [ $needs_cluster = no ] || fail "no host of the demo cluster is running; ./x up starts it"
    if [ "$noun" = backup ] && [ $needs_cluster = yes ] && [ -n "$running" ]; then build_if_missing $BACKUP_WORKER >&2 </dev/null; fi

    local program; program=$(binary)
    cd "$called_from"
    HOLDFAST_DIR=${HOLDFAST_DIR:-$(host_dir "${running:-1}")} exec "${wrapper[@]}" "$program" "$@"
}

kill_host() {
    parse_cluster_arguments kill host "$@"
    local pid
    pid=$(daemon_pid "$host") || { say "Host $host is not running."; return 0; }

    kill -KILL "$pid"
    [ $only_daemon = yes ] || kill_vms "$host"
    wait_for_exit "$pid"

    if [ $only_daemon = yes ]; then
        start_daemon "$host"
        wait_ready "$host"
        say "Host $host's daemon was killed and restarted."
    else
        say "Host $host is dead."
    fi
}

start_host() {
    parse_cluster_arguments start host "$@"
    require_ours
    [ -x "$(binary)" ] || fail "the daemon is not built; ./x up builds it"
    start_daemon "$host"
    wait_ready "$host"
    say "Host $host is up."
}

# Succeeds if another host may use this machine's network: an installed one, or a daemon or a guest of another demo.
has_other_host() {
    local pid at
    [ ! -e /var/lib/holdfast ] || return 0
    while read -r pid at; do
        [ -n "$at" ] && [ "/proc/$pid/ns/net" -ef /proc/self/ns/net ] || continue
        if [[ $at/ == */host[1-9]/vms/* && $at != "$dir"/* ]] || grep -qsaP '\0host\0run\0' "/proc/$pid/cmdline"; then return 0; fi
    done < <(working_directories)
    return 1
}

# Removes the taps, bridges and filters of bridged networks. A daemon leaves them for its guests, and makes them again.
remove_network_devices() {
    local devices
    [ "$(id -u)" = 0 ] || return 0
    devices=$(packaging/remove-devices --list)
    [ -n "$devices" ] || return 0
    if has_other_host; then say "These network devices were kept, because another host may use them: ${devices//$'\n'/ }"; return; fi
    packaging/remove-devices
}

stop_cluster() {
    require_ours
    # shellcheck disable=SC2046 # a list of numbers
    stop_daemons $(host_numbers)
    # shellcheck disable=SC2046 # a list of numbers
    kill_vms $(host_numbers)
    stop_guard
    remove_network_devices
}

down() {
    parse_cluster_arguments down none "$@"
    stop_cluster
    say "Stopped; the data stays in $dir."
}

clean() {
    parse_cluster_arguments clean none "$@"
    [ -e "$dir" ] || { say "Nothing to remove in $dir."; return 0; }
    stop_cluster

    if [ -e "$dir/guard" ] || [ -e "$dir/host" ]; then as_root rm -rf "${dir:?}"/{guard,host}; fi
    rm -rf "$dir"/host[1-9] "$dir"/guard.{pid,log} "${dir:?}/bin"
    # The marker goes last, so that a failed attempt can be repeated.
    rm "$dir/$MARKER"

    rmdir "$dir" 2>/dev/null || say "Other files in $dir were kept."
    say "Removed the cluster in $dir."
}
