#!/usr/bin/env bash
# Installs the collection as a user would, and runs its checks side by side. tasks/ansible.sh calls this script as root.
#
# usage: run.sh WORK_DIR lint|modules|role...
#
# Each check has its own processes and network, so it collides with no other cluster, and leaves nothing running.
set -euo pipefail
cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")"
work=${1:?a folder that has the archive in collection/}
shift
export LC_ALL=C.UTF-8 PYTHONDONTWRITEBYTECODE=1 ANSIBLE_NOCOLOR=1 ANSIBLE_SSH_CONTROL_PATH_DIR=/run
# The pinned ansible-core imports DSA from the pinned cryptography, which warns in every command.
export PYTHONWARNINGS="ignore:DSA is deprecated"

run_check() {
    export HOLDFAST_ANSIBLE_WORK=$work/$1 ANSIBLE_HOME=$work/$1/ansible
    mkdir -p "$HOLDFAST_ANSIBLE_WORK"
    ansible-galaxy collection install "$work"/collection/holdfast-cluster-*.tar.gz >/dev/null

    # The shell stays as the namespace's first process, which must collect the orphans.
    # shellcheck disable=SC2016 # the inner shell expands this
    unshare --net --pid --fork --mount-proc --kill-child bash -ec \
        'mount -t tmpfs run /run; ip link set lo up; python3 -m unittest -v "test_$0"; exit' "$1"
    rm -rf --one-file-system "$HOLDFAST_ANSIBLE_WORK"
}

failed=0
declare -A process
for check; do
    run_check "$check" >"$work/$check.log" 2>&1 </dev/null &
    process[$check]=$!
done
for check; do
    wait "${process[$check]}" || failed=1
    echo "Ansible, $check:"
    cat "$work/$check.log"
done
exit $failed
