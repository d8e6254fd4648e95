#!/usr/bin/env bash
# Writes or checks the two samples of an upgraded cluster. The archive's name chooses one.
#
# `unconfirmed` begins with the state of the release before. The new release then runs a long history in that release's
# format, so its log needs the earlier rules of `apply`. `confirmed` continues this log across the confirmation.
# shellcheck source=tests/samples/lib.sh
. "$(dirname "$0")/lib.sh"

earlier_release() { printf '%s\n' "$samples"/*/ | sort -V | grep -B 1 -Fx "$(realpath "${archive%/*}")/" | head -n 1; }
host_of() { field 'it["host"]' vm show "$1"; }
runs_on() { holds "it['state'] == 'running' and it['host'] $2" vm show "$1"; }
move_to_third() { [ "$(host_of "$1")" = 3 ] || holdfast vm migrate "$1" --to gamma; }

write_hosts() {
    tar -xf "$(earlier_release)/state.tar.gz" ./crashed ./backups ./password
    mv crashed host
    start 1
    attach 1 disk.img
    add_host 2 beta
    add_host 3 gamma
    holdfast join-token create
    holdfast admin-token rotate

    holdfast pool create spare
    local host
    for host in 1 2 3; do on $host disk add "$home/${folders[host]}/spare.img:1G" --pool spare; done
}

# write_volumes SUFFIX: takes a volume through snapshots, a rollback, a backup and the recycle bin.
write_volumes() {
    local name=ledger-$1
    wait_until holdfast volume create "$name" --size 4M --copies 2
    io "$name" 'write -P 20 0 16k'
    holdfast volume snapshot create "$name" good
    io "$name" 'write -P 21 0 16k'
    holdfast volume rollback "$name" good --force
    holdfast volume resize "$name" --size 8M
    holdfast volume clone "$name@good" "branch-$1"
    holdfast volume flatten "branch-$1"
    holdfast volume check "$name"
    holdfast backup create "$name"
    holdfast backup restore "$name" --in-place --force
    holdfast volume rm "branch-$1" --force
    holdfast bin restore "branch-$1"

    holdfast volume snapshot-schedule set "$name" --every 1h --keep 3
    holdfast backup policy add "daily-$1" --volumes "$name" --at 02:30 --keep-daily 14
    holdfast api-token create "ci-$1"
}

# write_vms SUFFIX: takes VMs through starts, a crash with pending memory, a migration and deletions. Their disks are empty,
# so the guests ignore all requests.
write_vms() {
    local name=app-$1
    holdfast vm create "$name" --disk 4M --memory 32M --copies 2 --overcommit
    holdfast vm start "$name"
    holdfast vm stop "$name"
    holdfast vm start "$name"
    holdfast vm set "$name" --memory 48M --overcommit
    kill_vms "$(host_of "$name")" "$name"
    wait_until holds 'it["state"] == "running" and it["ended"]["cause"] == "crashed"' vm show "$name"
    holdfast vm migrate "$name"
    holdfast vm snapshot create "$name" live

    holdfast vm create "old-$1" --disk 4M --memory 32M --copies 2 --overcommit
    holdfast vm disk add "old-$1" --volume "branch-$1" --force
    holdfast vm start "old-$1"
    holdfast vm rm "old-$1" --force
}

# A disk of the second host fails, and opens again at the next start.
write_disk_error() {
    holdfast volume create salvaged --size 4M --copies 3 --pool spare
    ln host2/spare.img /run/bad
    io salvaged 'write -P 22 0 16k'
    wait_until is_failed host2/spare.img

    end TERM 2
    rm /run/bad
    start 2
    wait_until is_in_sync salvaged
}

# The third host is drained, returns, and is lost with a running VM. The second host loses a disk at once, which leaves one of
# the three copies of `salvaged`.
write_losses() {
    holdfast volume snapshot create salvaged before
    holdfast volume clone salvaged@before child

    holdfast vm create mover --disk 4M --memory 32M --copies 3 --overcommit
    holdfast vm start mover
    move_to_third mover
    holdfast host maintenance on gamma
    holdfast host maintenance off gamma
    holdfast vm stop app-old
    move_to_third mover

    local gone
    gone=$(disk_at host2/spare.img)
    cut_power 2 3
    rm -r host2/spare.img host3
    start 2
    wait_until holdfast host lost gamma --accept-loss
    wait_until holdfast disk lost "$gone" --accept-loss
    wait_until holdfast volume salvage --all
    on 2 disk add $home/host2/new.img:1G --pool spare
    io salvaged 'write -P 23 0 4k'

    wait_until runs_on mover '!= 3'
    holdfast vm stop mover
}

start_hosts() {
    start 1 2
    local disk
    for disk in 1:disk.img 1:spare.img 2:disk.img 2:new.img; do attach "${disk%:*}" "${disk#*:}"; done
}

check_data() {
    io data 'read -P 1 0 4k' 'read -P 3 4k 4k' 'read -P 5 16k 4k' 'read -P 6 1M 64k' 'read -P 2 1G 4k'
    io data@first 'read -P 1 0 128k'
    io salvaged 'read -P 23 0 4k' 'read -P 22 4k 12k'
    io child 'read -P 22 0 16k'
    local name
    for name in "$@"; do
        io "ledger-$name" 'read -P 20 0 16k' 'read -P 0 4M 4k'
        io "branch-$name" 'read -P 20 0 16k'
        says "old-$name" holdfast bin ls
        says "ledger-$name" holdfast backup policy show "daily-$name"
    done
}

case $step-${archive##*/} in
write-unconfirmed.*)
    allow_disk_errors
    write_hosts
    write_volumes old
    write_vms old
    write_disk_error
    write_losses
    wait_until is_in_sync ledger-old
    cut_power 1 2
    pack
    ;;
write-confirmed.*)
    tar -xf "${archive%/*}/unconfirmed.tar.xz"
    start_hosts
    # The confirmation converts the mark of a cancelled restart, which the guest may still obey.
    holdfast vm start app-old
    curl -fsS --unix-socket host/run/api.sock -X POST http://holdfast/v1/vms/app-old/restart
    holdfast vm start app-old
    confirm_upgrade
    write_volumes new
    write_vms new
    holdfast vm stop app-new
    cut_power 1 2
    pack
    ;;
check-*)
    suffixes=(old)
    [[ $archive == */unconfirmed.* ]] || suffixes+=(new)
    set_clock_back
    start_hosts
    check_data "${suffixes[@]}"

    [[ $archive == */confirmed.* ]] || wait_until says upgrade-unconfirmed holdfast status --json
    confirm_upgrade
    io ledger-old 'write -P 24 32k 4k'
    cut_power 1 2
    start_hosts
    check_data "${suffixes[@]}"
    io ledger-old 'read -P 24 32k 4k'
    says 'No upgrade waits' holdfast cluster confirm-upgrade --dry-run
    ;;
esac
