#!/usr/bin/env bash
# Writes, unpacks or checks the state of a sample host: state.sh write|unpack|check PROGRAM ARCHIVE
#
# tests/tests/repository/samples runs this script with a private network, host name and /run. The paths and addresses in
# a sample are therefore the same on every machine. `check` must pass for the samples of all releases.
set -Eeuo pipefail
readonly step=$1 program=$2 archive=$3 home=/run/sample
export HOLDFAST_DEMO=true HOLDFAST_LOG=info,openraft=off HOLDFAST_GUARD_SOCKET=/run/none
trap 'echo "state.sh:$LINENO: failed: $BASH_COMMAND" >&2; tail -n 8 /run/log >&2' ERR
trap 'jobs -p | xargs -r kill -KILL' EXIT

holdfast() { "$program" "$@" --yes --dir $home/host; }
guard() { "$program" guard "$@" --state $home/guard; }
# says TEXT COMMAND...: succeeds if the command prints the text.
says() {
    local said
    said=$("${@:2}" 2>&1 || true)
    [[ $said == *"$1"* ]] || { echo "'$1' is missing in: $said" >&2; return 1; }
}

wait_until() {
    local end=$((SECONDS + 90))
    until "$@" >/dev/null 2>&1; do
        kill -0 "$process"
        [ $SECONDS -lt $end ] || { echo "[timeout] $*" >&2; return 1; }
        sleep 0.1
    done
}

# io EXPORT COMMAND...: runs commands of qemu-io. A read with -P fails unless it finds that byte.
io() {
    local options=(-f raw --discard=unmap) command
    [[ $2 != read* ]] || options+=(-r)
    for command in "${@:2}"; do options+=(-c "$command"); done
    timeout 90 qemu-io "${options[@]}" "nbd://127.0.0.1/$1"
}

start_daemon() {
    env "$@" "$program" host run --dir $home/host >/run/log 2>&1 &
    process=$!
    wait_until holdfast volume ls
}

end_process() { kill "-$1" "$process"; wait "$process" 2>/dev/null || true; }

run_guard() {
    : >/run/log
    "$program" guard watch $home/tree --state $home/guard --socket /run/guard.sock 2>/run/log &
    process=$!
    wait_until grep -q 'watching ' /run/log
    end_process TERM
}

# Prints the IDs of the open findings in a file.
findings() {
    { guard check --json || true; } | python3 -c 'import json, sys
print(*(it["id"] for it in json.load(sys.stdin)["findings"] if it["path"] == sys.argv[1] and not it.get("accepted")))' "$1"
}

# Creates objects of most kinds, whose names end with $1.
populate() {
    holdfast pool create "pool-$1"
    holdfast network add "net-$1" --bridge "br-$1" --vlan 30
    holdfast image add "image-$1" /run/image.raw --upload
    holdfast vm create "web-$1" --disk 8M --memory 192M --network "net-$1" --tags prod --note 'A sample' --overcommit
    holdfast vm create "db-$1" --disk 4M --memory 256M --uefi --tpm --no-ha --overcommit
    holdfast vm snapshot create "web-$1" installed
    holdfast rule add "rule-$1" --together "web-$1,db-$1"
    holdfast rule add "tagged-$1" --apart --tags prod
    holdfast vm disk set "web-$1" "web-$1" --iops-limit 100 --bandwidth-limit 10M
    holdfast image add "template-$1" --from-vm "web-$1"
    holdfast host set sample --failure-domain "rack-$1"
    holdfast login-policy set --totp required
    holdfast user add "user-$1" --role operator --tag prod --password-file password
    holdfast api-token create "token-$1" --days 30
    holdfast join-token create
    holdfast chap set --user "chap-$1" --secret-file password
    holdfast alarm target add "pager-$1" --webhook "http://192.0.2.9/$1" --secret-file password
    holdfast alarm mute add --code disk-slow --for 4h --reason "mute-$1"
    holdfast volume create "gone-$1" --size 4M
    holdfast volume rm "gone-$1"
}

write_host() {
    echo throwaway-walrus-q7-pumice >password
    head -c 65536 /dev/zero | tr '\0' x >/run/image.raw
    holdfast init --name throwaway --host-name sample --addr 127.0.0.1 --disk $home/host/disk.img:1G
    start_daemon
    wait_until holdfast volume create data --size 2G
    # A large write bypasses the journal. The last one lies in the second segment.
    io data 'write -P 1 0 128k' 'write -P 2 1G 4k'
    wait_until holdfast volume snapshot create data first
    io data 'write -P 3 4k 4k' 'discard 8k 4k'
    holdfast volume snapshot create data second
    holdfast volume clone data@first clone
    io clone 'write -P 4 0 4k' 'discard 12k 4k'

    # The first objects end up in a Raft snapshot, and the others stay in the log.
    populate a
    for _ in {1..2000}; do echo 'url = "http://holdfast/v1/cluster/settings"'; done |
        curl -fsS --fail-early --unix-socket host/run/api.sock -X PATCH --json '{"migration_rate": 4000000000}' -K - >/dev/null
    populate b
    holdfast backup target add $home/backups --create --password-file password
    holdfast backup create clone
    holdfast backup create web-a
    holdfast backup describe

    io data 'write -P 5 16k 4k' 'write -z 20k 4k' 'write -P 6 1M 64k'
    end_process KILL
    cp -a host crashed
    start_daemon
    io data 'read 0 4k'
    end_process TERM
    mv host stopped
    # The flight recorder describes the machine.
    rm -rf {crashed,stopped}/{recorder.ring,charts.*,run,vms,backup-cache} backups/reserve
    fallocate --dig-holes crashed/disk.img
    fallocate --dig-holes stopped/disk.img
}

check_clone() { io "$1" 'read -P 4 0 4k' 'read -P 1 4k 8k' 'read -P 0 12k 4k' 'read -P 0 4M 4k' 'read -P 2 1G 4k'; }

# Starts the daemon on one of the data directories, and reads all data. The daemon's clock is set back to the sample's
# time, so that no certificate or token has expired.
check_host() {
    rm -rf host
    mv "$1" host
    # shellcheck disable=SC2016 # the dynamic linker expands $LIB
    start_daemon LD_PRELOAD='/usr/$LIB/faketime/libfaketimeMT.so.1' FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 \
        FAKETIME="$(printf %+d $(($(<written) - EPOCHSECONDS)))"
    # The daemon notices that the file is a copy, if the file system records when it was created.
    wait_until grep -Eq 'disk attached|a disk is not used' /run/log
    grep -q 'disk attached' /run/log || holdfast disk add $home/host/disk.img
    local second=('read -P 1 0 4k' 'read -P 3 4k 4k' 'read -P 0 8k 4k' 'read -P 1 24k 104k' 'read -P 2 1G 4k')
    io data "${second[@]}" 'read -P 5 16k 4k' 'read -P 0 20k 4k' 'read -P 6 1M 64k'
    io data@second "${second[@]}" 'read -P 1 12k 12k' 'read -P 0 128k 1M'
    io data@first 'read -P 1 0 128k' 'read -P 2 1G 4k'
    check_clone clone
}

write_guard() {
    mkdir -p tree/etc/cron.d tree/var/lib/dpkg
    echo 'root:x:0:0::/:/bin/sh' >tree/etc/passwd
    echo '# The first version' >tree/etc/crontab
    touch tree/var/lib/dpkg/status
    run_guard
    for file in crontab cron.d/accepted cron.d/isolated; do echo "* * * * * root /tmp/$file" >>tree/etc/$file; done
    run_guard
    guard accept "$(findings /etc/cron.d/accepted)" --reason 'A sample' --yes
    findings /etc/cron.d/isolated >isolated
    guard quarantine "$(<isolated)" --yes
    findings /etc/crontab >open
}

check_guard() {
    cp guard/journal.jsonl /run/journal
    run_guard
    cmp -n "$(stat -c %s /run/journal)" /run/journal guard/journal.jsonl
    [ "$(findings /etc/crontab)" = "$(<open)" ]
    [ -z "$(findings /etc/cron.d/accepted)" ]
    guard quarantine "$(<isolated)" --undo --yes
    grep -q '^\* .*/tmp/cron.d/isolated' tree/etc/cron.d/isolated
    guard restore /etc/crontab --yes
    [ "$(<tree/etc/crontab)" = '# The first version' ]
}

umask 022
hostname sample
[ "$step" = check ] || rm -rf $home
mkdir -p $home
cd $home
case $step in
write)
    echo 'All keys, tokens and passwords here are throwaway. They are public, and protect nothing.' >README
    write_host
    write_guard
    echo "$EPOCHSECONDS" >written
    tar --sparse --sort=name --numeric-owner -c . | gzip -9n >"$archive"
    ;;
unpack) tar -xzmf "$archive" ;;
check)
    check_host stopped
    end_process KILL
    check_host crashed
    wait_until grep -rq ' [1-9][0-9]* records replayed' host/events
    says user-b holdfast events --last 200
    says db-b holdfast backup restore --all --dry-run
    holdfast backup restore web-a --as restored --new-identity
    says '192 MiB' holdfast vm show restored
    holdfast backup restore clone --as copy
    check_clone copy

    # The sample of the latest format has nothing to confirm.
    says 'No upgrade waits' holdfast cluster confirm-upgrade --dry-run 2>/dev/null ||
        wait_until says 'holdfast cluster confirm-upgrade' holdfast status
    holdfast cluster confirm-upgrade
    says 'No upgrade waits' holdfast cluster confirm-upgrade
    io copy 'write -P 4 0 4k'
    end_process KILL
    mv host confirmed
    check_host confirmed
    check_clone copy
    end_process KILL
    check_guard
    ;;
esac
