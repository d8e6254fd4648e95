# shellcheck shell=bash
# The checks that are too long for CI: `./x test SUITE`, `lab`, `incident`, and `release`, which runs them all.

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
guard-soak   |--minutes 60                |guard_soak       |the surveys of the guard            |the cost of a guard during migrations and backups
guests       |                            |                 |devices, ports or backup files      |the dearest guests: each bus and model, UEFI variables, a secret in the TPM, guestfish, Open vSwitch and VLANs
conformance  |                            |conformance      |SCSI or iSCSI                       |that the conformance tests of libiscsi fail only where they are known to
preparation  |                            |guest_preparation|the preparation of imported guests  |that virt-v2v makes a Debian boot which finds no disk after its import
console      |                            |console_rules    |the web console                     |the design rules of the console with 1,000 volumes (needs Node.js)
upgrade      |--from last-release         |upgrade          |a format on the wire or in the map  |a rolling upgrade from the last release, or from a program, while a client writes
first-format |--first first-release --from last-release|first_format|the readers of format 54 |the ways from the programs of version 0.1 to this build, with and without a confirmation
package      |                            |                 |the package, its units or programs  |installing from the repository, using, upgrading and removing the package on Debian 12 and 13
role         |                            |                 |the package, init, join or the role |that the Ansible role turns three fresh Debians into one cluster
lab          |                            |                 |packaging, updates or networks      |cables, an update, power cuts and a shutdown on the servers of ./x lab, by the manual
lab-guests   |                            |                 |QEMU, firmware or templates         |cloud-init, templates, Secure Boot and the TPM under KVM, on those servers
lab-storage  |                            |                 |packaging, iSCSI or disks           |multipath, fence agents, encryption, a failing disk and the package being removed, on those servers
lab-upgrade  |                            |                 |a format, the package or its update |that cluster update takes the lab from the last release to this build, and one host back
services     |                            |                 |the packages that ./x installs      |that ./x starts and enables no service on a clean Debian
'

# The tests of the suite `guests`. They stay beside the scenarios whose helpers they use.
readonly DEAREST_GUESTS='test(a_sealed_secret_survives) | test(the_files_of_a_hostile_guest) | test(the_kernels_vlans) |
    test(a_guest_uses_every_bus_and_model) | test(uefi_variables_follow_a_vm) | test(a_guest_on_open_vswitch_changes)'

suites() { sed '/^$/d; s/ *|/|/g' <<<"$SUITES"; }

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

# Runs the tests that the arguments select.
run_selected() { cargo nextest run --workspace --locked "$@"; }
# Runs tests of the program $1 without nextest, whose time limits are too short for them.
run_unlimited() { cargo test --workspace --locked --test "$1" -- --nocapture "${@:2}"; }
require_goals() { ! grep -q '^over' "$HOLDFAST_RECORD/figures" || fail "the measurements marked 'over' missed their goals"; }
show_figures() { sed -un 's/.*figure: /figure: /p; /FAILED/p'; }

# ---- the suites --------------------------------------------------------------------------------------------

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
    HOLDFAST_SOAK_MINUTES=${option[--minutes]} unshare --pid --fork --mount-proc --kill-child bash -c '"$@"; exit' soak \
        cargo test --workspace --locked --test suites guard_soak:: -- --ignored --nocapture
    require_goals
}

suite_guests() {
    build_tests
    run_selected -E "$DEAREST_GUESTS"
    [ ! -s "$HOLDFAST_RECORD/skipped" ] || fail "skipped: $(cat "$HOLDFAST_RECORD/skipped")"
}

suite_conformance() {
    build_tests
    run_selected --run-ignored only -E 'test(/^conformance::/)'
}

suite_role() { run_ansible_tests role; }

suite_preparation() {
    # libguestfs needs mdadm and lvm2, whose udev rules and cron jobs start by themselves.
    [ ! -d /run/systemd/system ] || command -v virt-v2v-in-place >/dev/null ||
        fail "missing: virt-v2v, which brings the services of mdadm and lvm2; get it with: apt-get install --no-install-recommends virt-v2v"
    [ "$(id -u)" = 0 ] || fail "only root can confine the tool; run this suite as root"
    # shellcheck disable=SC2086 # a list of words
    install_packages $PACKAGE_TEST_PACKAGES virt-v2v nbdkit fdisk e2fsprogs
    build_tests_and_release
    tests/fixtures/debian/unprepared.sh "$(target_dir)/unprepared"
    run_unlimited suites --ignored guest_preparation::
}

suite_console() {
    require_node
    install_packages $BROWSER
    (cd console && npm ci --no-audit --no-fund --silent) || fail "npm cannot install the packages in console/package-lock.json"
    build_tests_and_release
    HOLDFAST_BROWSER=$BROWSER HOLDFAST_AXE=$PWD/console/node_modules/axe-core/axe.min.js \
        run_selected --run-ignored only --no-capture -E 'test(/^console_rules::/)'
    require_goals
}

# Exports the variable $1 with the program that the option $2 names. Its default, $3, stands for the release of the commit $4.
find_earlier_program() {
    local earlier program
    if [ "${option[$2]}" = "$3" ]; then
        build_earlier_package "$4"
        dpkg-deb --extract "$earlier" "${earlier%/*}/files"
        program=${earlier%/*}/files/usr/bin/holdfast
    else
        program=$(cd "$called_from" && realpath -m -- "${option[$2]}")
    fi
    [ -f "$program" ] && [ -x "$program" ] || bad "$2 needs the program of an earlier version, such as /usr/bin/holdfast"
    export "$1=$program"
}

suite_upgrade() {
    find_earlier_program HOLDFAST_EARLIER --from last-release $LAST_RELEASE
    build_tests
    run_selected --run-ignored only --no-capture -E 'test(/^upgrade::/)'
}

suite_first_format() {
    find_earlier_program HOLDFAST_FIRST --first first-release $FIRST_RELEASE
    find_earlier_program HOLDFAST_EARLIER --from last-release $LAST_RELEASE
    build_tests
    run_selected --run-ignored only -E 'test(/^first_format::/)'
}

suite_package() {
    local own; own=$(target_dir)/package/tested
    # The repository gets a key of its own, so the test leaves the builder's keyring alone.
    rm -rf "$own"
    install -d -m 700 "$own/keyring"
    GNUPGHOME=$own/keyring make_package --repository "$own/repository"
    gpgconf --homedir "$own/keyring" --kill all

    # shellcheck disable=SC2086 # lists of words
    install_packages $PACKAGE_TEST_PACKAGES $VM_PACKAGES
    make_image
    as_root packaging/test.sh "$(target_dir)" "$own/repository"
}

suite_lab() { lab test; }
suite_lab_guests() { lab test-guests; }
suite_lab_storage() { lab test-storage; }
suite_lab_upgrade() { lab test-upgrade; }

suite_services() {
    # shellcheck disable=SC2086 # a list of words
    install_packages $PACKAGE_TEST_PACKAGES
    as_root tests/fixtures/debian/services.sh "$(target_dir)"
}

# ---- other commands ----------------------------------------------------------------------------------------

lab() {
    local profile=release package='' earlier=''
    if [ "${1:-}" = --quick ]; then profile=debug; shift; fi
    [ "${1:-}" != test-upgrade ] || build_earlier_package $LAST_RELEASE
    if [[ ${1:-up} = @(up|test*) ]]; then
        # Packing with xz takes over a minute.
        PACKAGE_COMPRESSION=none build_package $profile
        # shellcheck disable=SC2086 # lists of words
        install_packages $PACKAGE_TEST_PACKAGES $VM_PACKAGES $LAB_PACKAGES $REPOSITORY_PACKAGES
        make_image
        make_signed_images
        as_root tests/lab/images.sh "$(target_dir)/lab"
    fi

    as_root env LAB_PACKAGE="$package" LAB_EARLIER_PACKAGE="$earlier" python3 -B tests/lab/lab.py "$(target_dir)" "${@:-up}"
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

release() {
    install_packages git python3
    exec python3 -B tests/release.py "$(target_dir)" "$(suites | cut -d '|' -f 1)" "$FUZZERS" "$LAST_RELEASE" "$@"
}
