"""A pilot of the last release is upgraded from the repository, under a guest and a client that both write all the time."""
import json
import time
from pathlib import Path

import repository
from checks import manual, on_all, wait_until_healthy
from servers import require, until
from story import (ALPHA, BETA, GAMMA, add_backup_target, configure, create_cluster, goes_on, host_of, last_block, log_in, refusal,
                   set_up_iscsi, start_web)

PASSWORD = "unrelated walrus gravel orchid"
FENCE_AGENT = "/mnt/lab/fence-agents/fence_mpath --action=on --key={} --devices=/dev/dm-0"
# Holds what the last release has said about the pilot's objects.
RECORD = Path("pilot.json")


def versions():
    return [repository.version_of(package) for package in repository.holdfast_packages()]


def require_version(server, version):
    """Checks the installed package, and that the daemon runs its program."""
    same_program = "test /proc/$(systemctl show -P MainPID holdfast)/exe -ef /usr/bin/holdfast"
    found = server.run(f"{same_program}; dpkg-query -W -f '${{Version}}' holdfast")
    require(found == version, f"{server.name} has {found} instead of {version}")


def objects(server):
    """Returns what identifies the pilot's objects, as this server tells it."""
    def each(command, field):
        return [it[field] for it in server.ask(command)]

    return {
        "snapshots": [[it["name"], it["created_ms"]] for it in server.ask("vm snapshot ls web")["items"] if it["kind"] == "manual"],
        "backups": each("backup ls", "id"),
        "policies": each("backup policy ls", "name"),
        "users": each("user ls", "name"),
        "keys": sorted(it["key"] for it in server.ask("volume show shared")["reservations"]["initiators"]),
    }


def call_api(server, request, stdin):
    name = f"api.{server.ask('status')['cluster']}.holdfast:7402"
    options = f"--silent --show-error --fail-with-body --cacert /var/lib/holdfast/identity/ca.pem --resolve {name}:10.0.2.{server.number}"
    return server.run(f"curl {options} https://{name}/v1/{request}", stdin)


def check_pilot():
    """Checks through each server that no object, right or write is lost, and that the guest has never booted again."""
    wait_until_healthy()
    record = json.loads(RECORD.read_text())

    def check_through(server):
        now = objects(server)
        for kind, earlier in record["objects"].items():
            require(earlier and all(it in now[kind] for it in earlier), f"{server.name} has the {kind} {now[kind]} instead of {earlier}")

        login = json.dumps({"user": "bob", "password": PASSWORD})
        session = json.loads(call_api(server, "login --json @-", login))["token"]
        for token in session, record["token"]:
            seen = call_api(server, "vms --header @-", f"Authorization: Bearer {token}")
            require('"web"' in seen and '"other"' not in seen, f"a role on the tag sees {seen}")

    on_all(check_through)
    goes_on(tuple(record["guest"]))

    said = refusal(lambda: BETA.run("LC_ALL=C dd if=/dev/zero of=/dev/dm-0 bs=4K seek=1000 count=1 oflag=direct"))
    require("Invalid exchange" in said, f"a client without a key got no reservation conflict: {said}")
    outcomes = lambda: GAMMA.run("cat writer.log").split()
    written = len(outcomes())
    until("the holder of the reservation writes", lambda: len(outcomes()) > written)
    require(set(outcomes()) == {"ok"}, f"the holder's writes have ended with {set(outcomes())}")


def update_all(installed):
    """Runs an update, which must install this many packages on each server."""
    # The update can take longer than a single command may.
    ALPHA.run("rm -f update.exit")
    manual(ALPHA, "holdfast cluster update", {"holdfast": "(code=0; holdfast", "update": "update --yes || code=$?; echo $code >update.exit) >update.log 2>&1 </dev/null &"})
    code = until("the update ends", lambda: ALPHA.run("cat update.exit"), 1800)
    print(ALPHA.run("cat update.log"))
    require(code == "0\n", f"the update has ended with the exit code {code}")

    status = ALPHA.ask("cluster update --status")
    found = {it["name"]: (it["state"], it["installed"]) for it in status["hosts"]}
    require(found == {server.name: ("done", count) for server, count in installed.items()}, status)
    on_all(lambda server: require_version(server, versions()[-1]))


def install_last_release():
    """Three servers get the last release from its file, and become a cluster."""
    package = repository.holdfast_packages()[0]
    Path("share", package.name).hardlink_to(package)
    on_all(lambda server: server.wait_until_booted())
    own = {"./holdfast_VERSION_amd64.deb": f"/mnt/lab/{package.name}"}
    on_all(lambda server: manual(server, "apt install ./holdfast_VERSION_amd64.deb", own, "y\n"))
    create_cluster()


def run_pilot():
    """The pilot gets a guest with a snapshot and a backup, users with a role on a tag, and a volume with a reservation."""
    set_up_iscsi()
    ALPHA.run("holdfast volume create shared --size 64M")
    for client in GAMMA, BETA:
        log_in(client, "shared", ALPHA, BETA)
    GAMMA.run(FENCE_AGENT.format(GAMMA.number))
    GAMMA.run("cat >writer.py", Path(__file__).with_name("writer.py").read_text())
    GAMMA.run("python3 writer.py /dev/dm-0 >writer.log 2>&1 </dev/null &")

    start_web()
    add_backup_target()
    before = last_block(ALPHA, "web")
    manual(ALPHA, "holdfast vm snapshot create web before-update")
    manual(ALPHA, "holdfast backup create web")
    manual(ALPHA, "holdfast backup policy add daily --vms web --at 02:30 --keep-daily 14")
    after = last_block(ALPHA, "web")

    ALPHA.run("holdfast vm create tiny other --memory 128M")
    manual(ALPHA, "holdfast vm set web --tag office")
    ALPHA.run("umask 077; cat >password", PASSWORD)
    for line in "holdfast user add alice --role admin", "holdfast user add bob --role operator --tag office":
        manual(ALPHA, line, {"--role": "--password-file password --role"})
    token = json.loads(manual(ALPHA, "holdfast api-token create helpdesk --role operator --tag office", {"holdfast": "holdfast --json"}))["token"]

    RECORD.write_text(json.dumps({"objects": objects(ALPHA), "token": token, "guest": before, "saved": after}))
    check_pilot()
    return {"backup-password-unconfirmed"}


def upgrade():
    """The servers get the repository as a source, and one command upgrades them all."""
    on_all(repository.add_source)
    began = time.monotonic()
    update_all({ALPHA: 1, BETA: 1, GAMMA: 1})
    print(f"  figure: cluster update took three servers from {' to '.join(versions())} in {time.monotonic() - began:.0f} s", flush=True)
    check_pilot()

    said = refusal(lambda: ALPHA.run("holdfast vm disk set web web --iops-limit 1000"))
    require("confirm-upgrade" in said, said)
    manual(ALPHA, "holdfast vm snapshot create web before-update", {"before-update": "after-update"})
    manual(ALPHA, "holdfast backup create web")


def downgrade():
    """The guest's server goes back to the last release, which reads what the new one has written. A second update upgrades it again."""
    record = json.loads(RECORD.read_text())
    RECORD.write_text(json.dumps(record | {"objects": objects(ALPHA)}))
    host = host_of("web")
    manual(host, "holdfast guard expect --reason packages --for 30m")
    manual(host, "apt install holdfast=VERSION", {"VERSION": versions()[0]}, "y\n")
    require_version(host, versions()[0])
    check_pilot()

    other = next(server for server in (ALPHA, BETA) if server is not host)
    said = refusal(lambda: manual(other, "holdfast cluster confirm-upgrade", {"upgrade": "upgrade --yes"}))
    require(f"still runs on {host.name}" in said, said)
    manual(host, "holdfast backup create web")
    manual(host, "holdfast backup verify --all")
    for to in other, host:
        other.run(f"holdfast vm migrate web --to {to.name}")

    update_all({server: int(server is host) for server in (ALPHA, BETA, GAMMA)})
    check_pilot()
    return {"guard-overruled"}


def confirm():
    """The upgrade is confirmed. The new features work on the old guest, and its old snapshot and backup restore."""
    print(manual(ALPHA, "holdfast cluster confirm-upgrade --dry-run"))
    print(manual(ALPHA, "holdfast cluster confirm-upgrade", {"upgrade": "upgrade --yes"}))
    ALPHA.run("holdfast vm disk set web web --iops-limit 1000")
    manual(ALPHA, "holdfast vm migrate web")
    said = refusal(lambda: manual(BETA, "apt install holdfast=VERSION", {"VERSION": versions()[0]}, "y\n"))
    require("could not start on this host" in said, said)
    check_pilot()

    record = json.loads(RECORD.read_text())
    oldest = min(ALPHA.ask("backup ls"), key=lambda it: it["created_ms"])["id"]
    ALPHA.run(f"holdfast backup restore {oldest} --as restored; holdfast vm clone web@before-update cloned")
    for copy in "restored", "cloned":
        found = list(last_block(ALPHA, copy))
        require(record["guest"] <= found <= record["saved"], f"{copy} is at {found}, but was saved between {record['guest']} and {record['saved']}")

    print(f"  figure: after an upgrade, a downgrade and the confirmation, the guest had verified its {last_block(ALPHA, 'web')[1]} writes without a boot, "
          f"and the holder of the reservation had {GAMMA.run('wc -l <writer.log').strip()} writes without an error", flush=True)


STORY = [install_last_release, configure, run_pilot, upgrade, downgrade, confirm]
