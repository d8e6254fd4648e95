#!/usr/bin/env bash
# Task runner for this project; `./x help` lists its commands.
#
# `up` only calls the commands that a real host uses: holdfast init, join, host run, volume create and status. Its only
# state is in the cluster's directory.
set -euo pipefail
called_from=$PWD command_line=("$@")
root=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
cd "$root"

readonly VOLUME=demo VOLUME_SIZE=4G IQN=iqn.2026-11.io.holdfast
readonly MAX_HOSTS=7 DEFAULT_HOSTS=3 DEFAULT_DISK_SIZE=6G
readonly READY_SECONDS=60 HEALTHY_SECONDS=5 STOP_SECONDS=20
# Ports that a host opens on its own loopback address: iSCSI, NBD, control traffic, data traffic, API, metrics.
readonly PORTS="3260 10809 7400 7401 7402 7403"
readonly DENY_VERSION=0.20.2 NEXTEST_VERSION=0.9.143
# Interval between two lines of a build's progress, when the output is not a terminal.
readonly PROGRESS_SECONDS=15
readonly MARKER=.holdfast-demo
readonly BUILD_PACKAGES="gcc libc6-dev libcrypt-dev pkg-config ca-certificates curl git"
readonly CLIENT_PACKAGES="qemu-utils qemu-block-extra libnbd-bin libiscsi-bin fio"
readonly VM_PACKAGES="qemu-system-x86 ovmf swtpm syslinux syslinux-common syslinux-efi mtools dosfstools busybox-static cpio kmod"
readonly IMAGE=tiny
readonly FUZZERS="iscsi nbd frames http import"
readonly BACKUP_WORKER=holdfast-backup-worker
# Time for which a request of the web console waits for the backup worker's build. The daemon gives it 50 s in all.
readonly WORKER_WAIT_SECONDS=40
readonly BROWSER=chromium-headless-shell # the name of both the Debian package and the program
readonly TEST_PACKAGES="libiscsi-dev fuse3 systemd iproute2 nftables openssl ethtool procps libxml2-utils cron python3 faketime"
readonly SCENARIO_PACKAGES="systemd-container openvswitch-switch isolinux genisoimage python3-aiosmtpd python3-venv prometheus restic rclone openssh-server ansible-core"
readonly INCIDENT_PACKAGES="qemu-utils libiscsi-dev fuse3 e2fsprogs iproute2 nftables ethtool openvswitch-switch procps cron"
readonly LAB_PACKAGES="python3 qemu-utils iproute2 openssh-client dnsmasq-base e2fsprogs fdisk faketime"
readonly PACKAGE_TEST_PACKAGES="mmdebstrap debian-archive-keyring systemd-container procps"

# The suites of `./x test SUITE`, which are too long for CI. The columns are the name, the options with their defaults, the
# module of the tests that only this suite runs, the changes after which it must run, and what it checks. The function
# suite_NAME runs it.
readonly SUITES='
stalls       |                            |                 |failover, timeouts or the data path |how long I/O and VMs wait after a failure, against the goals
disasters    |                            |disasters        |high availability or fencing        |how VMs survive ten failures of hosts, disks and networks (15 minutes)
soak         |--hosts 20 --minutes 60     |soak             |heartbeats or the control thread    |that no running host is declared dead; each host needs 1 GiB of disk
snapshots    |                            |snapshot_figures |snapshots, clones or the store      |snapshots under faults, a random history, and their cost (over 10 minutes)
backups      |--histories 200 --seed 1    |                 |the backup repository               |that every backup without a warning restores, after random damage
site         |--vms 80                    |                 |the restore of a whole site         |that a new cluster restores all VMs through a power cut, and how long it takes
backup-cost  |--vms 80 --kept 26          |                 |the cache, checks or pruning        |how many requests a backup, the daily check and the pruning send to a server
alarms       |                            |alarm_faults     |alarms or notifications             |which notifications real faults cause, and when
networks     |--minutes 60                |network_faults   |the network checks                  |the alarm of each network fault, then the silence of a healthy network
guard        |                            |                 |the sensors of the guard            |200 replays of the incident with real cron, and the time to notify (15 minutes)
guard-debian |                            |                 |the verdicts of the guard           |that Debian 12 and 13 cause no finding, and the time for 200,000 files
guard-soak   |                            |guard_soak       |the surveys of the guard            |the cost of a guard during an hour of migrations and backups
console      |                            |console_rules    |the web console                     |the design rules of the console with 1,000 volumes (needs Node.js)
upgrade      |--from BINARY               |upgrade          |a format on the wire or in the map  |a rolling upgrade from an earlier version while a client writes
package      |                            |                 |the package, its units or programs  |installing, using, upgrading and removing the package on Debian 12 and 13
lab          |                            |                 |packaging, QEMU, disks or networks  |the first two days of a cluster on the servers of ./x lab, by the manual
services     |                            |                 |the packages that ./x installs      |that ./x starts and enables no service on a clean Debian
'

# tests/refuse-cargo-test.sh refuses `cargo test` without this.
export HOLDFAST_CARGO_TEST=1

fail() { printf 'x: %s\n' "$1" >&2; exit "${2:-1}"; }
bad() { fail "$1" 2; }
say() { printf '%s\n' "$@"; }
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

usage() {
    cat <<'USAGE'
usage: ./x COMMAND [options]

Demo cluster:
  up               build and start a cluster on 127.0.0.1, .2 and .3, and show its status until Ctrl-C
    --hosts N        number of hosts, 1 to 7 (default: 3)
    --size S         size of each host's disk, at least 1G (default: 6G)
    --detach         return when the cluster is up
    --guard-machine  let the guard of a new cluster watch this machine, instead of a small tree of its own
  status           show the cluster's status and which daemons are running
  kill N           simulate a power cut: kill host N's daemon and VMs
    --daemon         kill only the daemon and restart it, as systemd would
  start N          start host N again
  intrude          plant a cron job in the guard's tree, where nothing runs it, and show what the guard says
  down, clean      stop the cluster; clean also deletes its data
  These commands accept --dir D, the cluster's directory (default: $HOLDFAST_DEMO_DIR, or ./.holdfast).
  holdfast ARGS    run the holdfast command on a running host; ./holdfast ARGS is the same

The incident:
  incident         replay the incident of examples/incident on simulated hosts, and check the outcome (4 to 5 minutes)
    --hosts N        number of hosts, 3 to 7 (default: 5)
    --outage S       seconds without the storage network, at least until cron's next minute (default: 120)
    --logs FILE      save the logs of all hosts in this tar.gz file

The lab: three emulated Debian servers with KVM, called alpha, beta and gamma. It needs two idle cores and 8 GiB.
The servers' clocks have a third of the real speed.
  lab              build the package, boot new servers, and install a cluster on them by the manual
    --quick          install the package of ./x package --quick
  lab ssh SERVER [COMMAND]      log in as root
  lab off SERVER, lab on SERVER cut and restore the power
  lab pull SERVER CARD, lab plug SERVER CARD   pull or plug a cable: eth0 and eth1 are a bond, and eth2 is for guests
  lab play STEP    play one step of ./x test lab; tests/lab/story.py lists them
  lab messages     show the notifications that have arrived
  lab down         end the lab

Development:
  test             lint, and run the unit tests, the simulator and the scenarios for the README's promises
    --all            run all other scenarios too, as CI does
  test FILTER...   run the tests whose names contain FILTER, such as failover::, or a filterset of nextest, such as
                   'package(holdfast-store)'; further options, such as --no-capture, go to nextest
  test SUITE       run one of the suites below
  lint             check formatting, clippy, project conventions and dependencies
  sim              run the simulator's tests with all fixed seeds, and then new seeds
    --minutes N      time for the new seeds, which use all cores (default: 2); taskset -c 0 ./x sim uses one
  seeds            simulate only the last ten failed seeds, and then new ones; takes --minutes too
  fuzz [TARGET]    fuzz the parsers of untrusted input, and store the corpus: iscsi, nbd, frames, http, import (default: all)
    --minutes N      time for each target (default: 20)
  scale [HOSTS]    measure the control plane's work for clusters of 5 to HOSTS hosts (default: 100; about 8 minutes)
  bench            compare performance with the raw disk or an older build (see ./x bench --help)
  bench backup [MIB]    compare backup and restore with plain restic on MIB of data (default: 1024)
  bench diagnose [MIB]  compare holdfast diagnose with grep, zgrep and lnav on MIB of logs (default: 1024);
                   above 2048 only gzip files are used; 10240 needs 1.7 GB of space and several minutes
  bench rebuild    compare the rebuild of a lost disk with four and eight hosts, and a client with and without one
  bench locality   compare requests through a host with a copy and through a host without one (needs root)
  bench migration  compare a live migration with QEMU's own, or measure the storage beside it (--mbit 1000)
  bench size       compare volumes of 16 GiB and 16 TiB that hold the same data (needs root)
  bench guard      compare the benchmark with and without a guard (about 15 minutes)
  package          build target/package/holdfast_VERSION_ARCHITECTURE.deb
    --quick          pack the tests' build, which is slow and has no address randomisation, into target/package/quick
  deny             check the dependencies' licences, and look for security advisories (needs the internet)
  release [CHECK...]    run the checks of a release that have not passed yet, and write docs/verification.md (many hours)
    --status         only list the checks with their results
    --again          also run those that have passed
    --from BINARY    absolute path of the last release's program, for the suite upgrade (default: this build)
  dependencies     only install the Debian packages that the tests need; no command starts or enables their services

Suites, which CI does not run:
USAGE
    local name options when what
    while IFS='|' read -r name options _ when what; do
        printf '  %-16s %s\n%19srun it after a change of %s\n' "$name" "$what" '' "$when"
        [ -z "$options" ] || printf '%19soptions and their defaults: %s\n' '' "$options"
    done < <(suites)
}

suites() { sed '/^$/d; s/ *|/|/g' <<<"$SUITES"; }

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

# ---- dependencies ----------------------------------------------------------------------------------------

install_packages() {
    command -v dpkg-query >/dev/null || fail "this is not Debian or Ubuntu; install the equivalent of these packages: $*"
    # Install twice: qemu-system-x86 removes a qemu-utils of another version, and apt refuses to install both at once.
    install_missing "$@"
    install_missing "$@"
}

install_missing() {
    local missing=() package installed
    installed=$(dpkg-query -W -f ' ${Package}=${db:Status-Status} ')
    for package in "$@"; do
        [[ $installed = *" $package=installed "* ]] || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    [ "$(id -u)" = 0 ] || command -v sudo >/dev/null || fail "missing: ${missing[*]}; as root: apt-get install ${missing[*]}"
    say "Installing, without starting or enabling a service: ${missing[*]}"
    local log; log=$(mktemp)
    # Debian starts and enables the services of a new package, and needrestart restarts others. Both are kept from that.
    if ! { as_root apt-get update -q && as_root env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 \
        apt-get install -q -y --no-install-recommends \
        -o "DPkg::Path=$root/packaging/no-services:/usr/sbin:/usr/bin:/sbin:/bin" "${missing[@]}"; } >"$log" 2>&1 </dev/null; then
        grep -m 1 -B 8 -A 1 '^dpkg: error' "$log" >&2 || tail -n 5 "$log" >&2
        rm -f "$log"
        fail "missing: ${missing[*]}; get them with: apt-get install ${missing[*]}"
    fi
    rm -f "$log"
    # Since Debian 13, systemd starts these sockets at boot although nobody has enabled them.
    local sockets=()
    [[ " ${missing[*]} " != *" openssh-server "* ]] || sockets+=(sshd-{unix-local,vsock}.socket)
    [[ " ${missing[*]} " != *" systemd-container "* ]] || sockets+=(systemd-importd.socket)
    [ ${#sockets[@]} -gt 0 ] && [ -d /run/systemd/system ] || return 0
    say "Masking ${sockets[*]}"
    as_root systemctl mask --quiet "${sockets[@]}"
}

# Succeeds if apt has this package. A fresh system has no package lists, so they are fetched before the answer is no.
is_available() {
    [ -z "$(apt-cache madison "$1")" ] || return 0
    [ -n "$(apt-cache madison dpkg)" ] || as_root apt-get update -q >/dev/null
    [ -n "$(apt-cache madison "$1")" ]
}

toolchain() { sed -n 's/^channel *= *"\(.*\)"/\1/p' rust-toolchain.toml; }

install_toolchain() {
    local want; want=$(toolchain)
    # An earlier run may have installed rustup without adding it to this shell's PATH.
    command -v cargo >/dev/null || PATH=$HOME/.cargo/bin:$PATH
    if cargo --version 2>/dev/null | grep -q " $want "; then return 0; fi
    local how="missing: the Rust toolchain $want; install rustup (https://rustup.rs), then: rustup toolchain install $want"
    if ! command -v rustup >/dev/null; then
        say "Installing rustup and the Rust toolchain $want"
        curl --proto '=https' --tlsv1.2 -sSf --max-time 300 https://sh.rustup.rs 2>/dev/null |
            sh -s -- -y -q --no-modify-path --profile minimal --default-toolchain none >/dev/null 2>&1 || fail "$how"
        PATH=$HOME/.cargo/bin:$PATH
    fi
    rustup toolchain install "$want" --profile minimal --component rustfmt --component clippy >/dev/null 2>&1 || fail "$how"
    cargo --version 2>/dev/null | grep -q " $want " || fail "$how"
}

# ---- building --------------------------------------------------------------------------------------------

target_dir() { local t=${CARGO_TARGET_DIR:-$root/target}; case $t in /*) echo "$t" ;; *) echo "$root/$t" ;; esac; }
# Prints the path of the demo's program: HOLDFAST_BIN if it is set, otherwise the build that the tests use too.
binary() { echo "${HOLDFAST_BIN:-$(target_dir)/debug/holdfast}"; }
build_failed() { fail "the build failed; see the output above"; }

# Runs `cargo build` with the arguments after $1, which names the work. Shows the progress on standard output.
build() {
    local what=$1
    shift
    CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=200 cargo build --locked --color never "$@" 2>&1 |
        stdbuf -oL tr '\r' '\n' | show_progress "$what" || build_failed
}

# Reads cargo's output. Passes its warnings and errors on, and turns the rest into one line that a terminal shows in
# place, and a log every PROGRESS_SECONDS.
show_progress() {
    local began=$SECONDS shown=$SECONDS state=starting line part= status erase=
    local steps='^ *Building \[.*\] ([0-9]+)/([0-9]+):? ?([^ ,]*)' fetching='^ *(Download|Updating|Fetch)'
    local routine='^ *(Compiling |Finished |$)'
    [ ! -t 1 ] || erase=$'\r\033[K'
    elapsed() { printf '%d:%02d' $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)); }
    say "Building $1"
    while true; do
        status=0
        IFS= read -r -t 1 line || status=$?
        [ $status != 1 ] || break
        # After a timeout, the line may be incomplete.
        if [ $status != 0 ]; then part+=$line line=; else line=$part$line part=; fi
        line=${line//$'\033[K'/}
        if [[ $line =~ $steps ]]; then
            state="${BASH_REMATCH[1]} of ${BASH_REMATCH[2]} steps done, compiling ${BASH_REMATCH[3]}"
        elif [[ $line =~ $fetching ]]; then
            state="downloading libraries"
        elif [[ $line == *"Blocking waiting for file lock"* ]]; then
            state="waiting for another build"
        elif [[ ! $line =~ $routine ]]; then
            printf '%s' "$erase"
            say "$line" >&2
        fi
        if [ -n "$erase" ]; then
            printf '%s  %s  %.60s' "$erase" "$(elapsed)" "$state"
        elif [ $((SECONDS - shown)) -ge $PROGRESS_SECONDS ]; then
            shown=$SECONDS
            say "  $(elapsed)  $state"
        fi
    done
    printf '%s' "$erase"
    [ $((SECONDS - began)) -lt $PROGRESS_SECONDS ] || say "  $(elapsed)  ended"
}

# Builds these programs for the demo. Selecting the whole workspace gives each library the features that it has in the
# tests, so `./x test` reuses all of this work.
build_programs() { [ -n "${HOLDFAST_BIN:-}" ] || build "$*" --workspace "${@/#/--bin=}"; }

# Builds these of the package's programs, fully optimised. Selecting all of them gives each library the same features in
# every command, so none is built twice. The whole workspace would add the features that only tests need.
# The variable `also` names a further package.
build_release() {
    local programs; mapfile -t programs <"$root/packaging/programs"
    build "$* (release)" --release "${programs[@]/#/--package=}" ${also:+"--package=$also"} "${@/#/--bin=}"
}

# Builds the fully optimised daemon and these other programs, and makes them the ones that tests and benchmarks run.
use_release_build() {
    build_release holdfast "$@"
    export HOLDFAST_BIN
    HOLDFAST_BIN=$(target_dir)/release/holdfast
}

# Prints the path of one of the demo's other programs.
program_path() { echo "$(dirname "$(binary)")/$1"; }

# Builds one of the demo's programs, unless it exists.
build_if_missing() {
    [ ! -x "$(program_path "$1")" ] || return 0
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES
    install_toolchain
    build_programs "$1"
}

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
daemon_pid() { running_pid "$(host_dir "$1")/daemon.pid" "host run --dir $(host_dir "$1")"; }
guard_pid() { running_pid "$dir/guard.pid" "guard watch --state $dir/guard"; }
may_be_root() { [ "$(id -u)" = 0 ] || { command -v sudo >/dev/null && { sudo -n true 2>/dev/null || { [ -t 0 ] && sudo -v; }; }; }; }
# Prints the words that give a command a network of its own, so that it sees no port and no traffic of this machine.
apart() { if as_root unshare --net true 2>/dev/null; then echo unshare --net; fi; }

# Makes the tree that stands for host 1's system. Like a real one it belongs to root, or the guard would report that.
make_host_tree() {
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
    while pid=$(guard_pid); do
        may_be_root || fail "the guard runs as root, and was not stopped; as root: kill $pid"
        as_root kill "-$([ $SECONDS -lt $deadline ] && echo TERM || echo KILL)" "$pid" 2>/dev/null || true
        sleep 0.05
    done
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
        [ -z "$pids" ] || kill -KILL $pids 2>/dev/null || true
    done
}

# Stops the daemons of the given hosts together: with SIGTERM first, then by force.
stop_daemons() {
    local n pid deadline=$((SECONDS + STOP_SECONDS))
    for n in "$@"; do pid=$(daemon_pid "$n") && kill -TERM "$pid" 2>/dev/null; done
    for n in "$@"; do
        while pid=$(daemon_pid "$n"); do
            if [ $SECONDS -ge $deadline ]; then kill -KILL "$pid" 2>/dev/null || true; fi
            sleep 0.05
        done
        rm -f "$(host_dir "$n")/daemon.pid"
    done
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

image_file() { echo "$(target_dir)/images/$IMAGE.img"; }
make_image() {
    [ -e "$(image_file)" ] || say "Building the guest image $IMAGE"
    images/$IMAGE/make.sh "$(target_dir)/images" || fail "the image $IMAGE could not be built; see the output above"
}

make_signed_images() {
    tests/fixtures/signed/make.sh "$(target_dir)/images" || fail "the signed guest could not be built; see the output above"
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
    while daemon_pid "$host" >/dev/null; do sleep 0.02; done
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

# ---- commands for the source tree ------------------------------------------------------------------------

lint() {
    [ $# = 0 ] || bad "lint takes no arguments"
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES libiscsi-dev
    install_toolchain
    check_format
    build_and_lint
    check_habits
    # Linting skips the advisories, so that it needs no network.
    check_dependencies bans licenses sources
}

# `./x test FILTER` turns the lints off.
lints=yes

# Builds every target. Warnings fail only here, so that they cannot keep `./x up` from starting.
build_and_lint() {
    local warnings
    build "all tests, with clippy" --workspace --all-targets
    [ $lints = yes ] || return 0
    # cargo repeats the warnings of a build that is up to date.
    warnings=$(cargo build --workspace --all-targets --locked -q --color never 2>&1)
    ! grep -q '^warning' <<<"$warnings" || fail "clippy found something; see the output above"
}

check_format() {
    say "rustfmt"
    cargo fmt --all --check || fail "not formatted; run cargo fmt --all"
}

check_habits() {
    say "project conventions"
    cargo test --locked -q --workspace --test repository tidy:: || fail "a project convention is violated; see the output above"
}

# Installs version $2 of the cargo tool $1. An unoptimised build is ready much sooner, and is fast enough.
install_cargo_tool() {
    local tool=$1 version=$2 log
    shift 2
    say "Installing $tool $version"
    log=$(mktemp)
    if ! CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=64 \
        CARGO_TARGET_DIR=$(target_dir)/tools \
        cargo install "$tool" --version "$version" --locked "$@" -q >"$log" 2>&1; then
        tail -n 5 "$log" >&2
        rm -f "$log"
        fail "missing: $tool; get it with: cargo install $tool --version $version --locked"
    fi
    rm -f "$log"
    rm -rf "$(target_dir)/tools"
}

install_deny() {
    [ "$(cargo deny --version 2>/dev/null)" = "cargo-deny $DENY_VERSION" ] || install_cargo_tool cargo-deny $DENY_VERSION --no-default-features
}

# `cargo test` cannot replace nextest: each cluster takes its addresses from the ID of its test's process.
install_nextest() {
    # This command fails if nextest is missing, or older than .config/nextest.toml requires.
    cargo nextest show-config version >/dev/null 2>&1 || install_cargo_tool cargo-nextest $NEXTEST_VERSION
}

# Provides the S3 server for the tests of backups in $1. Debian has none. Without it, that test is listed as skipped.
install_s3_server() {
    local at=$1
    if command -v weed >/dev/null || ! command -v micromamba >/dev/null; then return 0; fi
    say "Installing SeaweedFS"
    micromamba create -q -y -p "$at" --override-channels -c conda-forge seaweedfs >/dev/null || say "SeaweedFS could not be installed"
}

# Provides openapi-python-client, whose client a test runs against a cluster.
install_client_generator() {
    local at pins=tests/fixtures/python/requirements.txt; at=$(target_dir)/openapi-python-client
    if cmp -s $pins "$at/requirements.txt" && "$at/bin/openapi-python-client" --version >/dev/null 2>&1; then return 0; fi
    say "Installing openapi-python-client"
    python3 -m venv --clear "$at" && "$at/bin/pip" install -q -r $pins || fail "openapi-python-client could not be installed"
    cp $pins "$at/"
}

install_login_provider() {
    local at pins=tests/fixtures/oidc/package-lock.json; at=$(target_dir)/oidc-provider
    # A Node.js from another source includes npm, and conflicts with Debian's package of it.
    command -v node >/dev/null || install_packages nodejs
    if cmp -s $pins "$at/installed"; then return 0; fi
    command -v npm >/dev/null || install_packages npm
    say "Installing oidc-provider"
    mkdir -p "$at" && cp tests/fixtures/oidc/{.npmrc,package.json} $pins "$at/"
    (cd "$at" && npm ci --no-audit --no-fund --loglevel=error) || fail "npm cannot install the packages in $pins"
    cp $pins "$at/installed"
}

deny() {
    [ $# = 0 ] || bad "deny takes no arguments"
    install_toolchain
    check_dependencies advisories bans licenses sources
}

check_dependencies() {
    say "dependencies ($*)"
    install_deny
    cargo deny --log-level error --all-features check --hide-inclusion-graph "$@" || fail "a dependency breaks deny.toml"
}

# Reads nextest's output; prints its totals as "passed failed skipped".
totals_of() {
    sed 's/\x1b\[[0-9;]*m//g' "$1" | awk '
        /^ *Summary \[/ { for (i = 2; i <= NF; i++) { if ($i ~ /^passed/) p += $(i - 1); if ($i ~ /^failed/) f += $(i - 1)
                          if ($i ~ /^timed/) f += $(i - 1); if ($i ~ /^skipped/) s += $(i - 1) } }
        END { print p + 0, f + 0, s + 0 }'
}

install_all_packages() {
    # shellcheck disable=SC2086 # lists of words
    install_packages $BUILD_PACKAGES $CLIENT_PACKAGES $VM_PACKAGES $TEST_PACKAGES $SCENARIO_PACKAGES
    # libvirt's schema has a package of its own since Debian 13.
    if is_available libvirt-common; then install_packages libvirt-common; else install_packages libvirt0; fi
    # guestfish needs mdadm and lvm2, whose udev rules and cron jobs start by themselves, and which rewrite the boot files.
    # A machine that boots gets it only from its user or from CI. Without it, one test is listed as skipped.
    [ -d /run/systemd/system ] && [ -z "${CI:-}" ] || install_packages guestfish ntfs-3g
}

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
    install_client_generator
    install_login_provider
    make_image
    # supermin needs this folder even with another kernel, and a container lacks it.
    [ -d /lib/modules ] || as_root mkdir /lib/modules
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

# Prints each ignored test, with the way to run it. Fails if no suite runs one of them.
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
}

# Prints the filter for `./x test`. Of the test programs that start other programs, it has only the promises' scenarios.
quick_tests() {
    local slow='package(holdfast-tests) & kind(test) - binary_id(holdfast-tests::repository)'
    slow+=' | binary_id(holdfast-backup::repository) | binary_id(holdfast-qemu::real) | binary_id(holdfast-recorder::host)'
    echo "not ($slow) | $(sed -n 's/^[^#].*/test(=&)/p' tests/promises.txt | paste -sd '|')"
}

# Prints the seconds for which this machine's processors have worked, and those for which they have been idle.
machine_seconds() { awk '/^cpu / { printf "%d %d\n", ($2 + $3 + $4 + $7 + $8) / 100, ($5 + $6) / 100 }' /proc/stat; }

# Prints the dearest tests. $1 is the result of machine_seconds before the first test.
show_costs() {
    local costs=$HOLDFAST_RECORD/costs
    [ -s "$costs" ] || return 0
    say "" "The dearest tests, with their daemons and guests ($costs has all):" "   CPU s   wall s"
    LC_ALL=C sort -rn "$costs" | sed -n 1,20p
    LC_ALL=C awk -v machine="$1 $(machine_seconds)" '{ total += $1 } END { split(machine, m)
        printf "All tests took %d processor seconds. The machine worked for %d, and was idle for %d.\n", total, m[3] - m[1], m[4] - m[2] }' "$costs"
}

# Succeeds if nextest selects a test with these arguments.
selects_tests() {
    local tests
    tests=$(cargo nextest list --workspace --locked --cargo-quiet --message-format oneline "$@") || bad "nextest cannot list the tests; see above"
    [ -n "$tests" ]
}

# Lets the tests that need a browser run, if there is one. They are marked as ignored. Sets the caller's arrays.
use_browser() {
    if [ -z "${HOLDFAST_BROWSER:-}" ] && is_available $BROWSER; then
        packages=("$BROWSER")
        export HOLDFAST_BROWSER=$BROWSER
    fi
    [ -z "${HOLDFAST_BROWSER:-}" ] || ignored=(--run-ignored all)
}

# Prints the filterset for a name, or for a filterset.
filterset_of() { if [[ $1 == *\(* ]]; then echo "($1)"; else echo "test(~$1)"; fi; }

run_tests() {
    local log failed=0 passed broken left_out skipped flaky ignored=() packages=() filter began
    if cut -d '|' -f 1 <(suites) | grep -xF -- "${1:-}" >/dev/null; then run_suite "$@"; return; fi
    case ${1:-} in
    "" | --all) [ $# -le 1 ] || bad "test $1 takes no further arguments" ;;&
    "")
        filter=$(quick_tests)
        build_tests_beside prepare_quick_tests ;;
    --all)
        filter='not binary(suites)'
        use_browser
        build_tests "${packages[@]}" ;;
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
    PROPTEST_RNG_SEED=1 NEXTEST_TEST_THREADS=$(($(nproc) * 3)) HOLDFAST_METER=$(target_dir)/debug/holdfast-meter \
        cargo nextest run --workspace --locked "${ignored[@]}" -E "$filter" "${@:2}" 2>&1 | tee "$log" || failed=1

    touch "$HOLDFAST_RECORD/skipped"
    [ "${1:-}" != --all ] || ignored_tests >>"$HOLDFAST_RECORD/skipped" || failed=1
    keep_what_failed
    read -r passed broken left_out < <(totals_of "$log")
    skipped=$(sort -u "$HOLDFAST_RECORD/skipped")
    # nextest does not count the tests of a program that its filter leaves out.
    [ "${1:-}" != --all ] || left_out=$(grep -c . <<<"$skipped" || true)
    flaky=$(sed 's/\x1b\[[0-9;]*m//g' "$log" | grep -E '^ *FLAKY ' | sort -u || true)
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
    if [ -s "$HOLDFAST_RECORD/wrong" ]; then
        say "" "Wrong results:"
        cat "$HOLDFAST_RECORD/wrong"
        [ "$broken" != 0 ] || broken=1
    fi
    [ -z "$flaky" ] || say "" "Flaky tests that passed only after a timeout; fix them:" "$flaky"
    say ""
    say "$passed passed, $broken failed, $left_out skipped, $(printf '%s' "$flaky" | grep -c . || true) flaky"
    [ "$broken" = 0 ] && [ "$passed" -gt 0 ]
}

# ---- suites ----------------------------------------------------------------------------------------------

# The options of the running suite, by their names.
declare -A option=()

run_suite() {
    local name=$1 row words=() i
    shift
    row=$(suites | awk -F '|' -v name="$name" '$1 == name')
    read -ra words <<<"$(cut -d '|' -f 2 <<<"$row")"
    for ((i = 0; i < ${#words[@]}; i += 2)); do option[${words[i]}]=${words[i + 1]}; done
    while [ $# -gt 0 ]; do
        [ -n "$1" ] && [ -n "${option[$1]:-}" ] || bad "the suite $name does not take '$1'; ./x help shows what it takes"
        [ -n "${2:-}" ] || bad "$1 needs a value"
        [[ ${option[$1]} != [0-9]* || $2 =~ ^[1-9][0-9]{0,5}$ ]] || bad "$1 takes 1 to 999999, not '$2'"
        option[$1]=$2
        shift 2
    done
    lock_kind=--shared
    "suite_${name//-/_}"
}

# Builds all tests, and lets them run the optimised programs.
build_tests_and_release() {
    build_tests
    use_release_build holdfast-{diagnose,guard} $BACKUP_WORKER
}

# Runs the tests that the arguments select, without a retry.
run_selected() { cargo nextest run --workspace --locked --retries 0 "$@"; }
# Runs tests of the program $1 without nextest, whose time limits are too short for them.
run_unlimited() { cargo test --workspace --locked --test "$1" -- --nocapture "${@:2}"; }
require_goals() { ! grep -q '^over' "$HOLDFAST_RECORD/figures" || fail "the measurements marked 'over' missed their goals"; }
show_figures() { sed -un 's/.*figure: /figure: /p; /FAILED/p'; }

# Runs one test at a time against the release build.
suite_stalls() {
    build_tests_and_release
    local modules failed=0
    # Run every test module that measures something. Ignored tests, such as those of the suite `console`, stay out.
    modules=$(grep -l record_measurement tests/tests/*/*.rs | xargs basename -s .rs | paste -sd '|')
    run_selected --test-threads 1 -E "package(holdfast-tests) and test(/^($modules)::/)" || failed=1
    say "" "Measurements:"
    sort -u "$HOLDFAST_RECORD/figures" || fail "nothing was measured; see the output above"
    [ $failed = 0 ] && [ ! -s "$HOLDFAST_RECORD/wrong" ] || fail "a test failed, so measurements may be missing; see the output above"
    require_goals
}

suite_disasters() {
    build_tests_and_release
    run_selected --run-ignored only --no-capture -E 'test(/^disasters::/)'
}

suite_soak() {
    [[ ${option[--hosts]} =~ ^([3-9]|[1-9][0-9])$ ]] || bad "--hosts takes 3 to 99"
    build_tests_and_release
    HOLDFAST_SOAK_HOSTS=${option[--hosts]} HOLDFAST_SOAK_MINUTES=${option[--minutes]} \
        run_unlimited suites --ignored --exact soak::no_running_host_is_declared_dead
}

suite_snapshots() {
    build_tests_and_release
    export HOLDFAST_SNAPSHOT_ROUNDS=8
    run_selected -E 'package(holdfast-tests) and test(/^(snapshots|vm_snapshots|basics)::/)'
    local seed=${HOLDFAST_HISTORY_SEED:-$(date +%s)}
    say "" "Running random histories; HOLDFAST_HISTORY_SEED=$seed ./x test snapshots repeats them"
    HOLDFAST_HISTORY_SEED=$seed HOLDFAST_HISTORY_ROUNDS=15 HOLDFAST_HISTORY_MIB=64 run_unlimited storage random_histories::
    run_unlimited suites snapshot_figures:: --ignored --test-threads 1 | show_figures
    grep 'with snapshots' "$HOLDFAST_RECORD/figures"
}

suite_backups() {
    build_tests_and_release
    HOLDFAST_BACKUP_HISTORIES=${option[--histories]} HOLDFAST_BACKUP_SEED=${option[--seed]} run_unlimited backups histories::
}

suite_site() {
    build_tests_and_release
    HOLDFAST_SITE_VMS=${option[--vms]} run_unlimited backups site::
}

suite_backup_cost() {
    build_tests
    HOLDFAST_BACKUP_VMS=${option[--vms]} HOLDFAST_BACKUP_KEPT=${option[--kept]} run_unlimited repository the_downloads_of_a_night | show_figures
}

suite_alarms() {
    build_tests_and_release
    run_selected --test-threads $(($(nproc) * 3)) --run-ignored only --success-output final -E 'test(/^alarm_faults::/)'
}

suite_networks() {
    local silence=network_faults::a_healthy_network_stays_silent
    build_tests_and_release
    run_selected --test-threads $(($(nproc) * 2)) --run-ignored only -E "test(/^network_faults::/) and not test(=$silence)"
    cat "$HOLDFAST_RECORD/figures"
    require_goals
    HOLDFAST_SILENT_MINUTES=${option[--minutes]} run_unlimited suites --ignored $silence
}

suite_guard() {
    build_tests_and_release
    HOLDFAST_GUARD_TRIES=200 run_unlimited operator --test-threads 1 guard::incident:: guard::cluster::each_finding \
        guard::witnesses:: guard::processes:: guard::watch::a_guard_that_has_lost | show_figures
    cat "$HOLDFAST_RECORD/figures"
    require_goals
}

suite_guard_debian() {
    # shellcheck disable=SC2086 # lists of words
    install_packages $BUILD_PACKAGES $PACKAGE_TEST_PACKAGES
    install_toolchain
    build_release holdfast-guard
    tests/fixtures/debian/guard.sh "$(target_dir)" "$(target_dir)/release/holdfast-guard"
}

suite_guard_soak() {
    build_tests_and_release
    # The shell stays as the namespace's first process, which must collect the orphans.
    unshare --pid --fork --mount-proc --kill-child bash -c '"$@"; exit' soak cargo test --workspace --locked \
        --test suites guard_soak:: -- --ignored --nocapture
    require_goals
}

suite_console() {
    command -v npm >/dev/null || fail "missing: npm, which installs the accessibility checker (axe-core); install Node 18 or later"
    install_packages $BROWSER
    (cd console && npm ci --no-audit --no-fund --silent) || fail "npm cannot install the packages in console/package-lock.json"
    build_tests_and_release
    HOLDFAST_BROWSER=$BROWSER HOLDFAST_AXE=$PWD/console/node_modules/axe-core/axe.min.js \
        run_selected --run-ignored only --no-capture -E 'test(/^console_rules::/)'
    require_goals
}

suite_upgrade() {
    local earlier; earlier=$(cd "$called_from" && realpath -m -- "${option[--from]}")
    [ -f "$earlier" ] && [ -x "$earlier" ] || bad "--from needs the program of an earlier version, as in ./x test upgrade --from /usr/bin/holdfast"
    build_tests
    HOLDFAST_EARLIER=$earlier run_selected --run-ignored only --no-capture -E 'test(/^upgrade::/)'
}

suite_package() {
    make_package
    # shellcheck disable=SC2086 # lists of words
    install_packages $PACKAGE_TEST_PACKAGES $VM_PACKAGES
    make_image
    as_root packaging/test.sh "$(target_dir)" "$(target_dir)"/package/holdfast_*.deb
}

suite_lab() { lab test; }

suite_services() {
    # shellcheck disable=SC2086 # a list of words
    install_packages $PACKAGE_TEST_PACKAGES
    as_root tests/fixtures/debian/services.sh "$(target_dir)"
}

# ---- other commands for the source tree ------------------------------------------------------------------

lab() {
    local package_options=() package_folder=package
    if [ "${1:-}" = --quick ]; then package_options=(--quick) package_folder=package/quick; shift; fi
    if [[ ${1:-up} = @(up|test) ]]; then
        # Packing with xz takes over a minute.
        PACKAGE_COMPRESSION=none make_package "${package_options[@]}"
        # shellcheck disable=SC2086 # lists of words
        install_packages $PACKAGE_TEST_PACKAGES $VM_PACKAGES $LAB_PACKAGES
        make_image
        make_signed_images
        as_root tests/lab/images.sh "$(target_dir)/lab"
    fi
    as_root env LAB_PACKAGE_FOLDER=$package_folder python3 -B tests/lab/lab.py "$(target_dir)" "${@:-up}"
}

# Replays the incident on simulated hosts.
incident() {
    local options=() sudo=()
    while [ $# -gt 0 ]; do
        case $1 in
        --hosts) [[ ${2:-} =~ ^[3-7]$ ]] || bad "--hosts takes 3 to 7" ;;
        --outage) [[ ${2:-} =~ ^[0-9]{1,4}$ ]] || bad "--outage takes seconds, such as 120" ;;
        --logs) [ -n "${2:-}" ] || bad "--logs needs a file" ;;
        -h | --help) usage; exit 0 ;;
        *) bad "incident does not take '$1'; ./x help shows what it takes" ;;
        esac
        options+=("$1=$2")
        shift 2
    done
    # shellcheck disable=SC2086 # lists of words
    install_packages $BUILD_PACKAGES $VM_PACKAGES $INCIDENT_PACKAGES
    install_toolchain
    build "Holdfast and the replay" --workspace --bin=holdfast{,-guard,-diagnose,-incident}
    make_image
    # The replay mounts its files here. The folder must not belong to root afterwards.
    mkdir -p "$(target_dir)/clusters"
    [ "$(id -u)" = 0 ] || sudo=(sudo setpriv --pdeathsig KILL)
    cd "$called_from"
    exec "${sudo[@]}" env HOLDFAST_BIN="$(binary)" "$(target_dir)/debug/holdfast-incident" "${options[@]}"
}

scale() {
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES >&2
    install_toolchain
    also=holdfast-scale build_release holdfast-scale >&2
    exec "$(target_dir)/release/holdfast-scale" "$@"
}

bench() {
    if [ "${1:-}" = diagnose ]; then shift; bench_diagnose "$@"; fi
    if [ "$*" = guard ]; then
        # shellcheck disable=SC2086 # lists of words
        install_packages $BUILD_PACKAGES $CLIENT_PACKAGES libiscsi-dev python3
        install_toolchain
        use_release_build holdfast-guard
        build "holdfast-bench (release)" --release -p holdfast-bench
        exec bench/guard.sh "$(target_dir)/release"
    fi
    if [ "${1:-}" = migration ]; then install_packages qemu-system-x86 openssl iproute2 >&2; fi
    if [ "${1:-}" = size ]; then
        install_packages qemu-system-x86 >&2
        # shellcheck disable=SC2086 # a list of words
        [ -n "${HOLDFAST_BIN:-}" ] || { install_packages $BUILD_PACKAGES; install_toolchain; use_release_build $BACKUP_WORKER; } >&2
    fi
    if [ "${1:-}" = backup ]; then
        # shellcheck disable=SC2086 # a list of words
        install_packages $BUILD_PACKAGES restic qemu-utils python3 >&2
        [ -n "${HOLDFAST_BIN:-}" ] || { install_toolchain; use_release_build $BACKUP_WORKER; }
        exec bench/backup.py "${@:2}"
    fi
    # shellcheck disable=SC2086 # lists of words
    install_packages $BUILD_PACKAGES $CLIENT_PACKAGES libiscsi-dev iproute2 >&2
    install_toolchain
    [ -n "${HOLDFAST_BIN:-}" ] || use_release_build >&2
    exec cargo run --release --locked -q -p holdfast-bench -- "$@"
}

make_package() {
    [ $# = 0 ] || [ "$*" = --quick ] || bad "package takes only --quick; ./x test package tests it"
    local programs folder=release
    mapfile -t programs <packaging/programs
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES dpkg-dev
    install_toolchain

    if [ "$*" = --quick ]; then
        HOLDFAST_BIN='' build_programs "${programs[@]}"
        folder=debug
        export PACKAGE_COMPRESSION=none
    else
        build_release "${programs[@]}"
    fi

    say "Packing"
    packaging/build.sh "$(target_dir)" $folder || fail "the package could not be built; see the output above"
}

bench_diagnose() {
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES gzip lnav >&2
    install_toolchain
    build_release holdfast-diagnose >&2
    exec tools/diagnose/bench.sh "$(target_dir)" "$@"
}

# Prints the path of the simulator. The tests' build has all assertions, the map's invariants and the overflow checks.
simulator() { echo "$(target_dir)/debug/holdfast-sim"; }

# Builds the simulator, and sets the caller's variable `minutes` from the arguments.
prepare_simulator() {
    if [ $# -gt 0 ]; then
        [ $# = 2 ] && [ "$1" = --minutes ] && [[ $2 =~ ^[1-9][0-9]{0,4}$ ]] || bad "$verb takes --minutes and a number, such as --minutes 60"
        minutes=$2
    fi
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES
    install_toolchain
    build holdfast-sim --workspace --bin=holdfast-sim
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

release() {
    install_packages git python3
    exec python3 -B tests/release.py "$(target_dir)" "$(suites | cut -d '|' -f 1)" "$FUZZERS" "$@"
}

verb=${1:-help}
[ $# = 0 ] || shift
case $verb in
up | down | clean | status | intrude | lint | deny | bench | sim | seeds | scale | fuzz | incident | lab | release) "$verb" "$@" ;;
package) make_package "$@" ;;
dependencies) [ $# = 0 ] || bad "dependencies takes no arguments"; install_all_packages ;;
backup-worker) run_backup_worker ;;
holdfast) run_holdfast "$@" ;;
kill) kill_host "$@" ;;
start) start_host "$@" ;;
test) run_tests "$@" ;;
help | -h | --help) usage ;;
*) bad "unknown command '$verb'; ./x help lists them" ;;
esac
