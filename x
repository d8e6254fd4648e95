#!/usr/bin/env bash
# Task runner for this project; `./x help` lists its commands.
#
# This file has only the help text and the table of commands. The files in tasks/ do the work. They share one shell, so
# each may use the functions and variables of the others.
set -euo pipefail
called_from=$PWD command_line=("$@")
root=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
cd "$root"

fail() { printf 'x: %s\n' "$1" >&2; exit "${2:-1}"; }
bad() { fail "$1" 2; }
say() { printf '%s\n' "$@"; }
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

. "$root/tasks/install.sh"
. "$root/tasks/build.sh"
. "$root/tasks/demo.sh"
. "$root/tasks/lint.sh"
. "$root/tasks/tests.sh"
. "$root/tasks/repeats.sh"
. "$root/tasks/costs.sh"
. "$root/tasks/suites.sh"
. "$root/tasks/ansible.sh"
. "$root/tasks/search.sh"
. "$root/tasks/bench.sh"
. "$root/tasks/terraform.sh"
. "$root/tasks/package.sh"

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
  HOLDFAST_BIN=PROGRAM runs that holdfast instead of building one. Holdfast's other programs must be beside it.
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
  lab play STEP    play one step of the suites lab*; tests/lab/story.py lists them
  lab messages     show the notifications that have arrived
  lab down         end the lab

Development:
  test             lint, and run the unit tests, the simulator and the scenarios for the README's promises
    --all            run all other scenarios and lints too, as CI does
  test FILTER...   run the tests whose names contain FILTER, such as failover::, or a filterset of nextest, such as
                   'package(holdfast-store)'; further options, such as --no-capture, go to nextest
  test ansible     lint and test the Ansible collection (needs root); add lint, modules or role to run only those
  test SUITE       run one of the suites below
  test terraform   lint and test the provider for Terraform and OpenTofu (needs root); further words select steps
  lint             check the formatting, the code in each language, the built console, conventions and dependencies
  sim              run the simulator's tests with all fixed seeds, and then new seeds
    --minutes N      time for the new seeds, which use all cores (default: 2); taskset -c 0 ./x sim uses one
  seeds            simulate only the last ten failed seeds, and then new ones; takes --minutes too
  histories        play new random histories on simulated clusters of the real programs (needs root); takes --minutes too
    --domains        play only those in which whole racks or rooms fail; give it before --minutes
    --interrupt      instead, interrupt each operation after each of its steps
  fuzz [TARGET]    fuzz the parsers of untrusted input, and store the corpus: iscsi, nbd, frames, http, import (default: all)
    --minutes N      time for each target (default: 20)
  scale [HOSTS [RACKS]]
                   measure the control plane's work for clusters of 5 to HOSTS hosts (default: 100; about 8 minutes)
  bench            compare performance with the raw disk or an older build (see ./x bench --help)
  bench backup [MIB]    compare backup and restore with plain restic on MIB of data (default: 1024)
  bench diagnose [MIB]  compare holdfast diagnose with grep, zgrep and lnav on MIB of logs (default: 1024);
                   above 2048 only gzip files are used; 10240 needs 1.7 GB of space and several minutes
  bench import     compare an import over SSH with scp, through a line with a round trip of 20 ms (see --help)
  bench rebuild    compare the rebuild of a lost disk with four and eight hosts, and a client with and without one
  bench sharing    measure a quiet volume beside busy ones, a backup and a restore (needs root; 6 minutes)
  bench steady     write until the journals have wrapped ten times, and report the worst second
  bench locality   compare requests through a host with a copy and through a host without one (needs root)
  bench migration  compare a live migration with QEMU's own, or measure the storage beside it (--mbit 1000)
  bench size       compare volumes of 16 GiB and 16 TiB that hold the same data (needs root)
  bench guard      compare the benchmark with and without a guard (about 15 minutes)
  package          build the Debian package, and add it to a signed apt repository, with the provider and the collection
    --repository D   the repository's folder (default: target/package/repository)
    --key KEY        the GnuPG key that signs it (default: its earlier key, or "Holdfast repository", which is created if needed)
    --quick          pack the tests' build, which is slow and has no address randomisation, into target/package/quick
  provider         build the provider for Terraform and OpenTofu, and install it for this account
  deny             check the dependencies' licences, and look for security advisories (needs the internet)
  release [CHECK...]    run the checks of a release that have not passed yet, and renew docs/verification.md (many hours)
    --status         only list the checks with their results
    --again          also run those that have passed
    --ci COMMIT      record that CI has passed the check `tests` on this commit
    -- OPTIONS       shorten one check that has passed in full before, as in ./x release soak -- --minutes 20
  dependencies     only install the Debian packages that the tests need; no command starts or enables their services

Suites, which CI does not run:
USAGE
    local name options when what
    while IFS='|' read -r name options _ when what; do
        printf '  %-16s %s\n%19srun it after a change of %s\n' "$name" "$what" '' "$when"
        [ -z "$options" ] || printf '%19soptions and their defaults: %s\n' '' "$options"
    done < <(suites)
}

verb=${1:-help}
[ $# = 0 ] || shift
case $verb in
up | down | clean | status | intrude | lint | deny | bench | sim | seeds | histories | scale | fuzz | incident | lab | release) "$verb" "$@" ;;
package) make_package "$@" ;;
provider) install_provider "$@" ;;
dependencies) [ $# = 0 ] || bad "dependencies takes no arguments"; install_all_packages ;;
backup-worker) run_backup_worker ;;
holdfast) run_holdfast "$@" ;;
kill) kill_host "$@" ;;
start) start_host "$@" ;;
test) run_tests "$@" ;;
help | -h | --help) usage ;;
*) bad "unknown command '$verb'; ./x help lists them" ;;
esac
