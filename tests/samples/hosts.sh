#!/usr/bin/env bash
# Writes or checks the sample of three hosts in three racks, after a power cut. It has the states that need more than a
# command: a used TPM, a reservation, lost blocks, a failed disk and an unfinished import.
# shellcheck source=tests/samples/lib.sh
. "$(dirname "$0")/lib.sh"

write_hosts() {
    holdfast init --name throwaway --host-name alpha --addr 127.0.0.1 --disk $home/host/disk.img:1G
    start 1
    add_host 2 beta
    add_host 3 gamma
    holdfast host set alpha --failure-domain rack1
    holdfast host set beta --failure-domain rack2
    holdfast host set gamma --failure-domain rack3
    holdfast domain spread on
}

# Gives the volume `holed` a segment that was salvaged without any copy. Its first block is written again afterwards.
write_lost_blocks() {
    holdfast pool create scratch
    on 3 disk add $home/host3/gone.img:1G --pool scratch
    wait_until holdfast volume create holed --size 4M --copies 1 --pool scratch
    io holed 'write -P 7 0 64k'
    on 3 disk add $home/host3/scratch.img:1G --pool scratch

    local gone
    gone=$(disk_at host3/gone.img)
    end TERM 3
    rm host3/gone.img
    start 3
    wait_until holdfast disk lost "$gone" --accept-loss
    wait_until holdfast volume salvage holed
    io holed 'write -P 8 0 4k'
}

tpm_state() { qemu-img dd -f raw -O raw bs=4096 skip=266 count=522 if=nbd://127.0.0.1/vault-uefi of=/run/tpm && cat /run/tpm; }

# Prints the three primary seeds in a state of libtpms, each of which is 64 bytes after its length. A new TPM draws new ones.
seeds() { python3 -c 'import re, sys; print(re.search(rb"(?s)(\x00\x40[^\x00].{63}){3}", sys.stdin.buffer.read())[0].hex())'; }
saved_seeds() { tpm_state | seeds; }

write_vms() {
    holdfast vm create vault --disk 4M --memory 256M --uefi --tpm --no-ha --overcommit
    holdfast vm start vault
    wait_until saved_seeds
    holdfast vm stop vault
    wait_until is_in_state vault stopped
    tpm_state | sha256sum >tpm.sha256
    saved_seeds >tpm.seeds

    local name
    for name in web db retired; do
        holdfast vm create $name --disk 4M --memory 32M --tags prod --overcommit
        io $name 'write -P 9 0 8k'
    done
    holdfast rule add racks --apart web,db --by-domain
    holdfast rule add home --tags erp --only-in rack1
    holdfast image add gold --from-vm web
    holdfast vm snapshot-schedule set web --every 4h --keep 12 --keep-daily 7
    holdfast vm snapshot-schedule set retired --every 6h --keep 5
    holdfast vm rm retired
}

# The original runs while its folder has a swap file. The warm run copies what lies below its snapshot.
write_import() {
    mkdir -p datastore/erp
    cd datastore/erp
    printf '%s\n' 'config.version = "8"' 'virtualHW.version = "19"' 'displayName = "erp"' 'memSize = "32"' \
        'uuid.bios = "56 4d 00 00 00 00 00 00-00 00 00 00 00 00 00 01"' \
        'sata0.present = "TRUE"' 'sata0:0.present = "TRUE"' 'sata0:0.fileName = "erp-000001.vmdk"' >erp.vmx
    qemu-img create -f vmdk erp.vmdk 4M
    qemu-io -c 'write -P 10 0 128k' erp.vmdk
    qemu-img create -f vmdk -F vmdk -b erp.vmdk erp-000001.vmdk
    qemu-io -c 'write -P 11 64k 4k' erp-000001.vmdk
    touch erp.vswp
    cd $home
    holdfast vm import $home/datastore --warm --overcommit
}

write_clients() {
    holdfast volume create quorum --size 4M
    io quorum 'write -P 12 0 4k'
    "$samples/reserve.py" quorum

    holdfast volume create share --size 4M
    io share 'write -P 13 0 64k'
    holdfast volume snapshot-schedule set share --every 1h --keep 3
    echo throwaway-chap16 >chap
    holdfast chap set --user files --secret-file chap
}

# The password file has a byte order mark and a trailing space, as from Notepad.
write_passwords() {
    printf '\xef\xbb\xbfthrowaway-walrus-q7-pumice \r\n' >password
    holdfast user add notepad --role operator --password-file password
    holdfast backup target add $home/backups --name nas --create --password-file password
    holdfast backup create share
    holdfast backup create vault
    holdfast backup policy add nightly --all --except db --target nas --at 02:30 --zone Europe/Berlin --keep-daily 14
    holdfast backup policy add weekly --tag prod --target nas --every 7d --keep 8
    wait_until holds 'all(task["state"] != "running" for task in it)' task ls
}

write_provider() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /run/provider.key -out /run/provider.crt \
        -subj /CN=id -addext subjectAltName=IP:127.0.0.9
    echo throwaway >/run/secret.txt
    env -C /run node "$samples/../fixtures/oidc/provider.mjs" "${program%/*/*}/oidc-provider" https://127.0.0.9:7443 RS256 \
        https://127.0.0.1:7402/login/oidc/corp/callback &
    wait_until holdfast login-provider add corp --issuer https://127.0.0.9:7443 --client-id holdfast \
        --secret-file /run/secret.txt --ca /run/provider.crt
    holdfast grant add --provider corp --group 'Help Desk' --role operator
}

# The failed disk has the only copy of `fragile`, so it must return with its data.
write_failed_disk() {
    holdfast pool create flaky
    on 2 disk add $home/host2/flaky.img:1G --pool flaky
    wait_until holdfast volume create fragile --size 4M --copies 1 --pool flaky
    io fragile 'write -P 14 0 4k'

    ln host2/flaky.img /run/bad
    io fragile 'write -P 15 1M 4k' 2>/dev/null &
    wait_until is_failed host2/flaky.img
}

start_hosts() {
    set_clock_back
    start 1 2 3
    local disk
    for disk in 1:disk.img 2:disk.img 3:disk.img 3:scratch.img 2:flaky.img; do attach "${disk%:*}" "${disk#*:}"; done
}

check_data() {
    io share 'read -P 13 0 64k'
    io web 'read -P 9 0 8k'
    io fragile 'read -P 14 0 4k'
    io holed 'read -P 8 0 4k'
    says 'Input/output error' io holed 'read 4k 4k'
    [ "$(saved_seeds)" = "$(<tpm.seeds)" ]

    io quorum 'read -P 12 0 4k'
    says 'Operation not permitted' io quorum 'write -P 0 0 4k'
    says write-exclusive-registrants-only holdfast volume show quorum
}

check_objects() {
    holds 'it["promise"]["spread"]' domain ls
    says 'apart by domain' holdfast rule show racks
    says rack1 holdfast rule show home
    says 4h holdfast vm snapshot-schedule show web
    says 1h holdfast volume snapshot-schedule show share
    says Europe/Berlin holdfast backup policy show nightly
    says prod holdfast backup policy show weekly
    holds 'not it["needs_secret"] and it["issuer"] == "https://127.0.0.9:7443"' login-provider show corp
    says 'Help Desk' holdfast grant ls
}

check_secrets() {
    local target=127.0.0.1/iqn.2026-11.io.holdfast:share/0
    timeout 90 qemu-io -r -f raw -c 'read -P 13 0 64k' "iscsi://files%$(<chap)@$target"
    says 'Authentication failure' iscsi-inq "iscsi://files%another-secret-16@$target"

    says 'as notepad' env "${environment[@]}" XDG_CONFIG_HOME=/run/config "$program" login notepad --connect 127.0.0.1 \
        --fingerprint "$(field 'it["authority"]' trust show)" --password-file password
    holdfast backup target set nas --password-file password
    holdfast backup restore share --as share-again
    io share-again 'read -P 13 0 64k'
}

check_vms() {
    rm datastore/erp/erp.vswp
    is_in_state erp unfinished
    says 'the data of an earlier run is kept' holdfast vm import $home/datastore --overcommit
    io erp 'read -P 10 0 64k' 'read -P 11 64k 4k' 'read -P 10 68k 60k'

    holdfast bin restore retired
    io retired 'read -P 9 0 8k'
    holdfast vm create gold fresh --overcommit
    io fresh 'read -P 9 0 8k'

    # The emulator gets the stored TPM, and not a new one.
    holdfast vm start vault
    wait_until is_in_state vault running
    [ "$(cat host*/vms/*/tpm.state | seeds)" = "$(<tpm.seeds)" ]
    holdfast vm stop vault
}

case $step in
write)
    allow_disk_errors
    write_hosts
    write_vms
    write_import
    write_clients
    write_passwords
    write_lost_blocks
    write_provider
    write_failed_disk
    cut_power 1 2 3
    pack
    ;;
check)
    start_hosts
    [ "$(tpm_state | sha256sum)" = "$(<tpm.sha256)" ]
    check_data
    check_objects
    check_secrets

    confirm_upgrade
    check_vms
    cut_power 1 2 3
    start_hosts
    check_data
    check_objects
    ;;
esac
