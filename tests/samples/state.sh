#!/usr/bin/env bash
# Writes or checks the sample of one host, with its backups and its guard. `check` must pass for the samples of all releases.
# shellcheck source=tests/samples/lib.sh
. "$(dirname "$0")/lib.sh"

guard() { "$program" guard "$@" --state $home/guard; }

run_guard() {
    : >/run/guard.log
    "$program" guard watch $home/tree --state $home/guard --socket /run/guard.sock 2>/run/guard.log &
    daemons[1]=$!
    wait_until grep -q 'watching ' /run/guard.log
    end TERM 1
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
    start 1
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
    end KILL 1
    cp -a host crashed
    start 1
    io data 'read 0 4k'
    end TERM 1
    mv host stopped
    # The flight recorder describes the machine.
    rm -rf {crashed,stopped}/{recorder.ring,charts.*,run,vms,backup-cache} backups/reserve
    fallocate --dig-holes crashed/disk.img
    fallocate --dig-holes stopped/disk.img
}

check_clone() { io "$1" 'read -P 4 0 4k' 'read -P 1 4k 8k' 'read -P 0 12k 4k' 'read -P 0 4M 4k' 'read -P 2 1G 4k'; }

# Starts the daemon on one of the data directories, and reads all data.
check_host() {
    rm -rf host
    mv "$1" host
    set_clock_back
    start 1
    attach 1 disk.img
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

case $step in
write)
    echo 'All keys, tokens and passwords here are throwaway. They are public, and protect nothing.' >README
    write_host
    write_guard
    echo "$EPOCHSECONDS" >written
    tar --sparse --sort=name --numeric-owner -c . | gzip -9n >"$archive"
    ;;
check)
    check_host stopped
    end KILL 1
    check_host crashed
    wait_until grep -rq ' [1-9][0-9]* records replayed' host/events
    says user-b holdfast events --last 200
    says db-b holdfast backup restore --all --dry-run
    holdfast backup restore web-a --as restored --new-identity
    says '192 MiB' holdfast vm show restored
    holdfast backup restore clone --as copy
    check_clone copy

    confirm_upgrade
    io copy 'write -P 4 0 4k'
    end KILL 1
    mv host confirmed
    check_host confirmed
    check_clone copy
    end KILL 1
    check_guard
    ;;
esac
