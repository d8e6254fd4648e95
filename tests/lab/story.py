"""The first days of a cluster, in three stories of less than an hour. Each story begins with the installation.

Each step returns the codes of the notifications that it may cause.
"""
import re
import time
from pathlib import Path

import encryption as recipe
import repository
from checks import manual, manual_file, messages, on_all, wait_until_healthy, wait_until_told
from servers import SERVERS, SLOWDOWN, SSH, Failed, require, run, until

ALPHA, BETA, GAMMA = SERVERS
START = "systemctl enable --now holdfast.socket holdfast.service"
RUN_VM = "holdfast vm run debian-13 web --cpus 2 --memory 4G --disk 40G --user admin --ssh-key ~/.ssh/id_ed25519.pub"
JOBS = "systemctl set-property system-holdfast-jobs.slice MemoryMax=16G"
# The server of this file system never answers, and further mounts lie below it.
HANG_MNT = ("exec 3<>/dev/fuse; mount -c -n -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other hung /mnt; "
            "sleep infinity >/dev/null 2>&1 </dev/null & echo $! >hung.pid")
# The servers' time after which a rebuild would begin in the step `update`.
REPLACE_AFTER_SECONDS = 30


def refusal(command):
    try:
        said = command()
    except Failed as failure:
        return str(failure)
    raise Failed(f"a command should have failed, but said: {said}")


def accept_findings(*places):
    """Accepts the guards' only findings, which must be about these files that the operator has written on all servers."""
    report = ALPHA.run("holdfast guard check || [ $? = 1 ]")
    findings = re.findall(r"^(?:warning|critical) (\w+) (.*)", report, re.MULTILINE)
    require(len(findings) == len(places) and all(place in str(findings) for place in places), f"the guard says:\n{report}")
    own = {"3dd7fbda cc03bb0a": " ".join(finding[0] for finding in findings), "our backup scripts": "the lab"}
    on_all(lambda server: manual(server, "holdfast guard accept 3dd7fbda cc03bb0a --reason 'our backup scripts'", own))


def host_of(name):
    vm = until(f"{name} runs", lambda: (vm := ALPHA.ask(f"vm show {name}"))["state"] == "running" and vm)
    return SERVERS[vm["host"] - 1]


def last_block(server, volume):
    """Returns the generation and the count that the tiny guest last wrote, after it has verified its disk."""
    dump = server.run(f"qemu-io -r -f raw -c 'read -v {(32 << 20) - 4096} 64' nbd://127.0.0.1/{volume}")
    text = bytes.fromhex("".join(line[10:58] for line in dump.splitlines()[:4])).decode()
    found = re.match(r"web (\d+) (\d+)\nwrong 0\nboot verified", text)
    require(found, f"the guest says {text!r}")
    return int(found[1]), int(found[2])


def goes_on(before, booted_again=False, asked=ALPHA):
    """Checks that the guest writes, and has lost no write."""
    def later(than):
        return until("the guest writes", lambda: (now := last_block(asked, "web")) > than and now)

    now = later(later((before[0] + 1, 0) if booted_again else before))
    require((now[0] != before[0]) == booted_again and now[1] > before[1], f"the guest was at {before}, and is at {now}")


def install():
    """The package is installed from the repository, and three servers become a cluster."""
    on_all(lambda server: server.wait_until_booted())
    on_all(repository.add_source)
    on_all(lambda server: manual(server, "apt install holdfast", stdin="y\n"))
    for disk, reason in ("/etc/disk:1G", "ProtectSystem"), ("/dev/vda", "is in use"):
        said = refusal(lambda: ALPHA.run(f"holdfast init --addr 10.0.2.1 --disk {disk}"))
        require(reason in said, said)
    create_cluster()


def create_cluster():
    for server in SERVERS:
        if server is ALPHA:
            manual(server, "holdfast init --addr 192.0.2.1 --disk /dev/sdb --name lab", {"sdb": "nvme0n1"})
        else:
            token = re.search(r"(?:echo|holdfast join) (\S+)", manual(ALPHA, "holdfast join-token create"))[1]
            own = {"sdb": "nvme0n1", "192.0.2.2": f"192.0.2.{server.number}"}
            manual(server, "holdfast join - --addr 192.0.2.2 --disk /dev/sdb", own, token)
        manual(server, START)
        status = manual(server, "holdfast status")
        require(re.match(rf"cluster +lab .* {server.name} ", status, re.DOTALL) and "has joined" not in status, f"the first status is wrong:\n{status}")
        until("the host votes", lambda: server.ask(f"host show {server.name}")["voter"])
    manual(ALPHA, "holdfast ha set --takeover 45s")
    accept_findings("authorized_keys", "lab.conf")


def configure():
    """The cluster gets second disks, notifications, and networks on Open vSwitch and on a VLAN of the bond."""
    for server in SERVERS:
        manual(server, "holdfast disk add /dev/sdc", {"sdc": "nvme1n1"})
        server.run("ovs-vsctl add-br br0 -- add-port br0 eth2")
    manual(ALPHA, "holdfast network add lan --bridge br0")
    manual(ALPHA, "holdfast network add dmz --uplink eth1 --vlan 20", {"eth1": "bond0"})
    manual(ALPHA, "holdfast image add windows server.vhdx", {"windows server.vhdx": "tiny /mnt/lab/tiny.img"})
    until("the first alarms have ended", lambda: all(alarm["ended_ms"] for alarm in ALPHA.ask("alarm ls")))
    manual(ALPHA, "(umask 077; head -c 24 /dev/urandom | base64 >secret)")
    manual(ALPHA, "holdfast alarm target add pager --webhook https://pager.example.org/holdfast --secret-file secret --min-severity critical",
           {"https://pager.example.org": "http://198.51.100.254", "critical": "warning"})
    on_all(lambda server: manual(server, "holdfast alarm target test"))
    require([message["kind"] for message in messages()] == ["test"] * 4, messages())


def prove():
    """The cluster's own test migrates a guest through three kinds of CPUs."""
    print(manual(ALPHA, "holdfast cpu show"))
    require("gamma" in ALPHA.ask("cpu show")["baselines"][0]["limited_by"], "the oldest CPU does not limit the baseline")
    table = manual(ALPHA, "holdfast cluster test debian-13", {"debian-13": "tiny --memory 128M"})
    print(table)
    for check, count in ("kvm", 3), ("clock", 3), ("networks", 1), ("migration", 3), ("rollback", 1), ("notification", 1):
        require(len(re.findall(rf"^{check} .*  ok  ", table, re.MULTILINE)) == count, f"{check} did not pass {count} times")
    require("cluster-test" not in ALPHA.run("holdfast vm ls; holdfast volume ls; holdfast bin ls"), "the test has left something")


def start_web():
    """Creates or starts the guest that verifies its writes, unless an earlier step has left it running."""
    web = next((vm for vm in ALPHA.ask("vm ls") if vm["name"] == "web"), None)
    if web and web["state"] == "stopped":
        before = last_block(ALPHA, "web")
        ALPHA.run("holdfast vm start web")
        goes_on(before, booted_again=True)
    elif not web:
        manual(ALPHA, "holdfast vm run debian-13 db --network user --network lan", {"debian-13 db": "tiny web --memory 128M --disk 32M", "user": "dmz"})
    until("the guest writes", lambda: last_block(ALPHA, "web"))


def cables():
    """A guest runs on while its host's bond loses one cable, and then the other."""
    start_web()
    host = host_of("web")
    for card, other in ("eth0", "eth1"), ("eth1", "eth0"):
        known, before = len(messages()), last_block(ALPHA, "web")
        host.set_cable(card, False)
        # The second fault begins before the alarm of the first has ended.
        if card == "eth0":
            wait_until_told(known, "bond-degraded")
        is_cable = lambda problem: problem["code"] == "bond-degraded" and f"only {other} left" in problem["summary"]
        until(f"the status says that only {other} is left", lambda: any(map(is_cable, ALPHA.ask("status")["problems"])))
        goes_on(before)
        host.set_cable(card, True)
        until("the link is back", lambda: host.run("grep -c 'MII Status: up' /proc/net/bonding/bond0") == "3\n")
    return {"bond-degraded"}


def update():
    """One command updates and reboots all servers under the guest. The first boots slowly, with its disks in another order."""
    def copies(asked):
        return {(it["index"], copy["host"]) for it in asked.ask("volume show pair")["segments"] for copy in it["copies"]}

    def has_ended():
        status = ALPHA.ask("cluster update --status")
        return status["number"] > number and status["state"] != "running" and status

    def next_to_reboot():
        found = until("a server reboots", lambda: next((it for it in SERVERS if not it.pid()), None) or has_ended(), 1800)
        require(found in SERVERS, f"the update has ended early: {found}")
        return found

    def boot_slowly(server):
        require(any(host == server.number for _, host in placed), f"{server.name} has no copy that could be rebuilt")
        time.sleep(2 * REPLACE_AFTER_SECONDS * SLOWDOWN)
        require((now := copies(SERVERS[server.number % 3])) <= placed, f"copies were rebuilt: {now - placed}")
        server.power_on(disks="ba")

    start_web()
    number = ALPHA.ask("cluster update --status")["number"]
    repository.publish_rebuild(number + 1)
    for server in SERVERS:
        # This setting ends with the server's reboot.
        server.run(f"systemctl set-environment HOLDFAST_REPLACE_AFTER={REPLACE_AFTER_SECONDS}; systemctl restart holdfast")
        wait_until_healthy()
    # A volume with three copies would have no server to be rebuilt on.
    ALPHA.run("holdfast volume create pair --size 3G --copies 2")
    leaders = {wait_until_healthy()["leader"]}
    before, home, placed = last_block(ALPHA, "web"), host_of("web"), copies(ALPHA)
    disks = {it["id"]: it for it in ALPHA.ask("disk ls")}
    print(manual(ALPHA, "holdfast cluster update --dry-run"))
    began, order = time.monotonic(), []
    manual(ALPHA, "holdfast cluster update", {"update": "update --yes >update.log 2>&1 </dev/null &"})
    for _ in SERVERS:
        server = next_to_reboot()
        other = SERVERS[server.number % 3]
        print(other.run("holdfast cluster update --status"), flush=True)
        leaders.add(until("another server leads", lambda: (it := other.ask("status").get("leader")) != server.number and it))
        goes_on(before, asked=other)
        if order:
            server.power_on()
        else:
            boot_slowly(server)
        order.append(server)
        require(all(it.pid() for it in SERVERS), "two servers were off at once")
        server.wait_until_booted()

    status = until("the update ends", has_ended, 1800)
    require([(it["state"], it["installed"], it["rebooted"]) for it in status["hosts"]] == [("done", 2, True)] * 3, status)
    versions = on_all(lambda server: server.run("dpkg-query -W holdfast").strip())
    require(all(version.endswith(f"+{number + 1}") for version in versions), versions)
    require(host_of("web") is home, "the guest has not returned")
    goes_on(before)
    for now in ALPHA.ask("disk ls"):
        old, is_swapped = disks[now["id"]], now["host"] == order[0].number
        require(now["incarnation"] == old["incarnation"] and not (is_swapped and now["path"] == old["path"]), f"{old} is now {now}")
    ALPHA.run("holdfast volume rm pair --now --yes")
    print(f"  figure: three servers were updated and rebooted in {time.monotonic() - began:.0f} s, under {len(leaders)} leaders; "
          "the guest ran on, and lost no write", flush=True)


def power_cut():
    """The guest's host loses its power, and the guest restarts elsewhere, although a share on /mnt hangs there."""
    before, known, host = last_block(ALPHA, "web"), len(messages()), host_of("web")
    other = SERVERS[host.number % 3]
    on_all(lambda server: server.run(HANG_MNT))
    host.power_off()
    wait_until_told(known, "host-down")
    goes_on(before, booted_again=True, asked=other)
    wait_until_told(known, "vm-restarted")
    require(host.name in manual(other, "holdfast why web"), "`why` does not name the host")
    on_all(lambda server: server is host or server.run("kill $(cat hung.pid); umount --lazy --no-canonicalize /mnt"))
    host.power_on()
    host.wait_until_booted()
    return {"host-down", "vm-down", "vm-restarted"}


def blackout():
    """All servers lose their power, and get it back."""
    before, known = last_block(ALPHA, "web"), len(messages())
    on_all(lambda server: server.power_off())
    on_all(lambda server: server.power_on())
    on_all(lambda server: server.wait_until_booted())
    goes_on(before, booted_again=True)
    wait_until_told(known, "vm-restarted")
    # The servers boot at different speeds, so each of these can be true for a while.
    return {"host-down", "vm-down", "vm-restarted", "no-quorum", "writes-blocked"}


def add_backup_target():
    if not ALPHA.ask("backup target ls"):
        manual(ALPHA, "holdfast backup target add /mnt/backup/holdfast")
        manual(ALPHA, "holdfast backup target password default --stored")


def backup():
    """The kernel kills a backup worker for lack of memory. The next backup restores."""
    add_backup_target()
    before = last_block(ALPHA, "web")
    on_all(lambda server: manual(server, JOBS, {"set-property": "set-property --runtime", "16G": "16M"}))
    said = refusal(lambda: manual(ALPHA, "holdfast backup create web"))
    require("lack of memory" in said, said)
    require(re.search(r"Killed process \d+", "".join(on_all(lambda server: server.run("dmesg")))), "no kernel has killed a process")
    on_all(lambda server: server.run("systemctl set-property --runtime system-holdfast-jobs.slice MemoryMax=25%"))
    manual(ALPHA, "holdfast backup create web")
    manual(ALPHA, "holdfast vm shutdown web")
    manual(ALPHA, "holdfast backup restore web --as web-restored")
    require(before < last_block(ALPHA, "web-restored") < last_block(ALPHA, "web"), "the restored disk is of another time")
    return {"backup-password-unconfirmed"}


def shutdown():
    """The cluster shuts down as for a UPS. Its servers boot one by one, and the same VMs run on the same hosts."""
    ALPHA.run("for vm in db app; do holdfast vm create tiny $vm --memory 128M; done; holdfast vm set app --after db; "
              "holdfast rule add tiers --apart db,app; holdfast vm start db app")
    last = host_of("db")
    require(host_of("app") is not last, "the rule is broken")
    places = lambda: {vm["name"]: (vm["state"], vm.get("host")) for vm in ALPHA.ask("vm ls")}
    before = places()
    print(manual(ALPHA, "holdfast cluster shutdown --dry-run"))
    # The guests may have to finish their boot first.
    print(on_all(lambda server: manual(server, "holdfast cluster shutdown --deadline 4m", {"4m": "10m 2>&1"}))[0])
    on_all(lambda server: server.run("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl poweroff"))
    until("all servers are off", lambda: not any(server.pid() for server in SERVERS))
    for server in sorted(SERVERS, key=lambda it: it is last):
        server.power_on()
        server.wait_until_booted()
    until(f"the VMs are as before: {before}", lambda: places() == before)
    db, app = ALPHA.ask("vm show db"), ALPHA.ask("vm show app")
    require(db["ended"]["cause"] == app["ended"]["cause"] == "cluster-shutdown", f"a guest did not shut down: {db} {app}")
    require(db["generation"] < app["generation"], "app has started before db")
    ALPHA.run("holdfast rule rm tiers --yes; for vm in app db; do holdfast vm rm $vm --force --now --yes; done")


def set_up_iscsi():
    """Makes alpha and beta targets, and beta and gamma initiators, unless an earlier step has."""
    if "chap-secret" in ALPHA.run("ls"):
        return
    manual(ALPHA, "(umask 077; od -An -N8 -tx8 /dev/urandom | tr -d ' ' >chap-secret)")
    manual(ALPHA, "holdfast chap set --user vmhost --secret-file chap-secret")
    for server in ALPHA, BETA:
        server.run("cat >>/var/lib/holdfast/holdfast.toml", manual_file('[listen]\n    iscsi = "0.0.0.0"').replace("0.0.0.0", f"10.0.2.{server.number}"))
        manual(server, "holdfast config check")
        manual(server, "systemctl restart holdfast")
        wait_until_healthy()
    chap = manual_file("node.session.auth.authmethod").replace("SECRET", ALPHA.run("cat chap-secret").strip())
    for client in BETA, GAMMA:
        # The servers are copies of one image, so they begin with the same initiator name.
        client.run(f"sed -i 's/=.*/=iqn.2026-11.lab:{client.name}/' /etc/iscsi/initiatorname.iscsi; systemctl try-restart iscsid")
        client.run("cat >>/etc/iscsi/iscsid.conf", manual_file("# /etc/iscsi/iscsid.conf").replace("= -1", "= 5") + chap)
        key = "defaults {\n" + manual_file("reservation_key 0x1").replace("0x1", hex(client.number))
        client.run("cat >/etc/multipath.conf", manual_file("# /etc/multipath.conf").replace("defaults {", key))
        manual(client, "ln -s /dev/null /etc/udev/rules.d/60-holdfast.rules")
        manual(client, "systemctl restart multipathd")


def log_in(client, volume, *targets):
    """Returns the volume's device, which is a multipath device if there are several targets."""
    for target in targets:
        portal = {"192.0.2.1": f"192.0.2.{target.number}"}
        manual(client, "iscsiadm -m discovery -t sendtargets -p 192.0.2.1", portal)
        manual(client, "iscsiadm -m node -T iqn.2026-11.io.holdfast:demo -p 192.0.2.1 --login", portal | {"demo": volume})
    if len(targets) == 1:
        return until("the disk is there", lambda: client.run(f"readlink -e /dev/disk/by-path/*:{volume}-lun-0").strip())
    wait_for_paths(client)
    return "/dev/dm-0"


def wait_for_paths(client):
    until("both paths work", lambda: client.run("multipath -ll").count("active ready running") == 2)


def log_out(client):
    client.run("udevadm settle; multipath -F; iscsiadm -m node --logout; iscsiadm -m node -o delete")


def multipath():
    """open-iscsi and multipathd keep a volume through the loss of each of two paths."""
    manual(ALPHA, "holdfast volume create demo --size 40G", {"40G": "64M"})
    set_up_iscsi()
    manual(ALPHA, "holdfast volume set demo --add-clients chap:vmhost")
    log_in(GAMMA, "demo", ALPHA, BETA)
    for server in ALPHA, BETA:
        wait_for_paths(GAMMA)
        server.run("nft 'add table inet cut; add chain inet cut in { type filter hook input priority 0; }; add rule inet cut in tcp dport 3260 drop'")
        GAMMA.run("head -c 1M /dev/urandom >data; dd if=data of=/dev/dm-0 bs=64K oflag=direct; dd if=/dev/dm-0 bs=1M count=1 iflag=direct | cmp - data")
        until("multipathd has noticed", lambda: "failed" in GAMMA.run("multipath -ll"))
        server.run("nft delete table inet cut")
    log_out(GAMMA)


def cut_off(agent, paths):
    """Lets beta fence gamma, which holds the reservation and writes. `paths` has the targets of each."""
    def command(client, action, subject):
        line = f"/mnt/lab/fence-agents/{agent} --action={action} --key={subject.number} --devices={devices[client]}"
        print(f"  {client.name}# {line}", flush=True)
        return line

    def outcomes():
        return GAMMA.run("cat writer.log").split()

    def wait_for_more(outcome):
        def check():
            now = outcomes()
            require(now.count(outcome) >= before + 20, f"its last words are {now[-30:]}")
            return now

        before = outcomes().count(outcome)
        return until(f"the writer says `{outcome}` 20 more times", check, 300)

    set_up_iscsi()
    volume = agent.replace("_", "-")
    ALPHA.run(f"holdfast volume create {volume} --size 64M")
    manual(ALPHA, "holdfast volume set demo --add-clients chap:vmhost", {"demo": volume})
    devices = {client: log_in(client, volume, *targets) for client, targets in paths.items()}
    read = f"dd if={devices[BETA]} bs=1M count=1 iflag=direct status=none | tr -d ' \\0'"
    for client in GAMMA, BETA:
        client.run(command(client, "on", client))
    print(manual(ALPHA, "holdfast volume show demo", {"demo": volume}))
    GAMMA.run("cat >writer.py; : >writer.log", Path(__file__).with_name("writer.py").read_text())
    writer = GAMMA.run(f"python3 writer.py {devices[GAMMA]} >>writer.log 2>&1 </dev/null & echo $!").strip()
    require(set(wait_for_more("ok")) == {"ok"}, "a write has failed before the fence")

    at_fence = BETA.run(f"{command(BETA, 'off', GAMMA)} >&2; {read}")
    said = wait_for_more("conflict")
    written, found = said.count("ok"), max(map(int, at_fence.split()))
    require(set(said[written:]) == {"conflict"}, f"the writer was not refused from one write on: {said}")
    # The write that the fence has aborted may have landed before it.
    require(found in (written, written + 1), f"write {written} was the last good one, but the volume has write {found}")
    require(BETA.run(read) == at_fence, "the volume has changed after the fence")
    print(f"  {written} writes succeeded, and {len(said) - written} were refused. The newest on the volume is {found}.", flush=True)
    BETA.run(f"dd if=/dev/urandom of={devices[BETA]} bs=4K seek=256 count=1 oflag=direct")
    left = [it["key"] for it in ALPHA.ask(f"volume show {volume}")["reservations"]["initiators"]]
    require(left == [hex(BETA.number)] * len(paths[BETA]), f"the keys are {left}")

    GAMMA.run(command(GAMMA, "on", GAMMA))
    wait_for_more("ok")
    require(BETA.run(read) != at_fence, "beta does not see gamma's writes")
    GAMMA.run(f"kill {writer}; tail --pid={writer} -f /dev/null")
    manual(ALPHA, "holdfast volume unreserve demo", {"demo": f"{volume} --yes"})
    for client in paths:
        log_out(client)


def fence_scsi():
    """fence_scsi cuts off a server that writes through another host, and none of its later writes is found."""
    cut_off("fence_scsi", {BETA: [ALPHA], GAMMA: [BETA]})


def fence_mpath():
    """fence_mpath cuts off a server that has two paths, and none of its later writes is found."""
    cut_off("fence_mpath", {BETA: [ALPHA, BETA], GAMMA: [BETA, ALPHA]})


def debian_guest():
    """A Debian guest runs cloud-init under KVM and vhost-net, and its user logs in before and after a migration. Its copies differ."""
    manual(ALPHA, "holdfast image add windows server.vhdx", {"windows server.vhdx": "debian /mnt/lab/debian.img"})
    manual(ALPHA, RUN_VM, {"debian-13 web": "debian mail", "--cpus 2 --memory 4G --disk 40G": "--memory 256M --network lan", "~/.ssh": "/mnt/lab"})
    host_of("mail").run("ps -eLo comm | grep ^vhost-")
    mac = ALPHA.ask("vm show mail")["interfaces"][0]["mac"]
    address = until("the guest asks for an address", lambda: re.search(rf"{mac} (\S+)", Path("leases").read_text()), 900)[1]
    facts = "cat /proc/sys/kernel/{hostname,random/boot_id} /sys/block/vda/queue/physical_block_size; systemd-detect-virt"
    before = until("the user logs in", lambda: run(SSH + [f"admin@{address}", facts]), 900)
    require(re.fullmatch(r"mail\n\S+\n4096\nkvm\n", before), before)
    manual(ALPHA, "holdfast vm migrate web", {"web": "mail"})
    require(run(SSH + [f"admin@{address}", facts]) == before, "the guest has booted again")
    copies_differ("mail", address)
    # This guest needs minutes for each boot. The other steps use one that boots sooner, and verifies its disk.
    ALPHA.run("holdfast image rm debian --now --yes")


def copies_differ(original, address):
    """Replaces a Debian guest with two VMs from its template. All three must differ in host key, machine ID and address."""
    def identity(at):
        facts = "cloud-init status --wait >/dev/null; sync; cat /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub /proc/sys/kernel/hostname"
        machine_id, key, name = run(SSH + [f"admin@{at}", facts]).splitlines()
        return {"name": name, "machine ID": machine_id, "host key": key.split()[1], "address": at}

    def identity_of(name):
        mac = ALPHA.ask(f"vm show {name}")["interfaces"][0]["mac"]
        return identity(re.search(rf"{mac} (\S+)", Path("leases").read_text())[1]) if mac in Path("leases").read_text() else None

    seen = [identity(address)]
    manual(ALPHA, "holdfast image add gold --from-vm base", {"base": original})
    ALPHA.run(f"holdfast vm rm {original} --force --now --yes")
    manual(ALPHA, "holdfast vm run gold web --count 10", {"web --count 10": "copy --count 2"})
    for name in ["copy-1", "copy-2"]:
        seen.append(until(f"the original's user logs in to {name}", lambda: identity_of(name), 900))
        ALPHA.run(f"holdfast vm rm {name} --force --now --yes")
    for fact in seen[0]:
        require(len({guest[fact] for guest in seen}) == len(seen), f"two guests have the same {fact}: {seen}")
    ALPHA.run("holdfast image rm gold --now --yes")


def console(server, vm, pattern, typed=""):
    """Types into a guest's serial console, and returns the first output that matches."""
    line = f"exec 4<&0 3< <(exec timeout 280 holdfast vm console {vm} <&4 2>&1); grep -aoEm1 '{pattern}' <&3; kill $!"
    return server.run(line, typed and typed + "\n").strip()


def secure_boot():
    """An unsigned loader is refused. A secret in the TPM survives a power cut, a migration and a restore."""
    def start(name):
        manual(ALPHA, "holdfast image add virtio virtio-win.iso", {"virtio virtio-win.iso": f"{name} /mnt/lab/{name}.img"})
        manual(ALPHA, "holdfast vm run server-2025 erp --windows --uefi", {"server-2025 erp": f"{name} {name} --cpus 1 --memory 384M --no-compatible"})
        require(not ALPHA.ask(f"vm show {name}").get("emulated"), "the guest does not use KVM")
        return host_of(name)

    def expect(server, vm, pattern, wanted, typed=""):
        said = console(server, vm, pattern, typed)
        require(said == wanted, f"the guest says {said!r} instead of {wanted!r}")
        print(f"  guest on {server.name}: {said}", flush=True)

    def booted(server):
        expect(server, "signed", "SecureBoot=[0-9]*", "SecureBoot=1")
        return server

    def unseal(server):
        expect(server, "signed", "secret=[a-z]*", "secret=swordfish", "unseal")

    expect(start("unsigned"), "unsigned", "Access Denied|BdsDxe: starting", "Access Denied")
    ALPHA.run("holdfast vm rm unsigned --force --now --yes")
    known, host = len(messages()), booted(start("signed"))
    expect(host, "signed", "sealed|ERROR.*", "sealed", "seal swordfish")
    host.power_off()
    wait_until_told(known, "host-down")
    other = SERVERS[host.number % 3]
    until("the guest has another host", lambda: other.ask("vm show signed")["host"] not in (None, host.number))
    host.power_on()
    host.wait_until_booted()
    unseal(booted(host_of("signed")))
    wait_until_healthy()
    manual(ALPHA, "holdfast vm migrate web", {"web": "signed"})
    unseal(host_of("signed"))
    add_backup_target()
    manual(ALPHA, "holdfast backup create web", {"web": "signed"})
    ALPHA.run("holdfast vm rm signed --force --now --yes; holdfast backup restore signed; holdfast vm start signed")
    unseal(booted(host_of("signed")))
    ALPHA.run("holdfast vm rm signed --force --now --yes; holdfast image rm signed --now --yes; holdfast image rm unsigned --now --yes")
    return {"host-down", "vm-down", "vm-restarted", "backup-password-unconfirmed"}


def encryption():
    """The running cluster is converted to LUKS. It starts cold without help, its drives hide a guest's data, and a new TPM loses nothing."""
    marker, drives = "boot verified", [f"{it.name}-{drive}.img" for it in SERVERS for drive in ("a", "b", "data", "swap")]
    start_web()
    require(len(recipe.files_with(marker, drives)) >= 3, "the search does not find the guest's data on plain drives")
    before = last_block(ALPHA, "web")
    keys = on_all(recipe.make_recovery_key)
    on_all(recipe.encrypt_swap)
    recipe.check_refusals(ALPHA, keys[0])
    for server in SERVERS:
        recipe.encrypt_data_directory(server)
    on_all(recipe.convert_disks)
    goes_on(before)
    wait_until_healthy()
    until("all disks are shown as encrypted", lambda: [disk["encrypted"] for disk in ALPHA.ask("disk ls")] == [True] * 6)
    print(manual(ALPHA, "holdfast disk ls"))
    until("SMART is read through LUKS", lambda: all(disk["smart"] for disk in ALPHA.ask("disk ls")))
    table = manual(ALPHA, "holdfast cluster test debian-13", {"debian-13": "tiny --memory 128M"})
    require(len(re.findall(r"^encryption .*  ok  ", table, re.MULTILINE)) == 3, table)

    before = last_block(ALPHA, "web")
    on_all(lambda server: server.power_off())
    for server in SERVERS:
        server.power_on(disks="ba")
    on_all(lambda server: server.wait_until_booted())
    goes_on(before, booted_again=True)
    wait_until_healthy()
    require("disk-locked" not in ALPHA.run("holdfast events"), "a daemon has started before its disks were unlocked")
    for secret in marker, "PRIVATE KEY":
        require(not (found := recipe.files_with(secret, drives)), f"{found} reveal `{secret}`")

    survive_new_tpm(next(it for it in (GAMMA, BETA) if it is not host_of("web")), keys)
    return {"host-down", "no-quorum", "vm-down", "vm-restarted", "disk-locked", "copies-missing", "copies-unplaceable"}


def survive_new_tpm(server, keys):
    known, before = len(messages()), last_block(ALPHA, "web")
    server.power_off()
    server.clear_tpm()
    server.power_on()
    server.wait_until_booted()
    said = refusal(lambda: server.run("holdfast init --addr 10.0.2.%d --disk /dev/nvme0n1 --wipe-disk" % server.number))
    require("is not mounted" in said, said)

    # Only the data directory is opened at first, so the daemon runs without its disks.
    recipe.load_recovery_key(server, keys[server.number - 1])
    manual(server, recipe.OPEN, {"name=$name": "name=holdfast_data", '" $name': '" holdfast_data'})
    manual(server, "systemctl start holdfast")
    wait_until_told(known, "disk-locked")
    states = lambda: [disk["state"] for disk in ALPHA.ask("disk ls") if disk["host"] == server.number]
    until("both disks are locked", lambda: states() == ["locked"] * 2)
    said = refusal(lambda: server.run("holdfast disk add /dev/nvme0n1 --wipe-disk --yes"))
    require("is locked" in said, said)

    recipe.block(server, "sha256sum --check /etc/recovery-key.sha256 && for")
    manual(server, "systemctl start cryptsetup.target swap.target holdfast")
    until("both disks are back", lambda: states() == ["ok"] * 2)
    require(all(disk["incarnation"] == 1 for disk in ALPHA.ask("disk ls")), "a disk was emptied")
    require("holdfast_swap" in server.run("lsblk -nro NAME,MOUNTPOINT | grep SWAP"), "the server has no swap")
    goes_on(before)


def failing_disk():
    """An NVMe disk warns that its reliability is degraded, and is evacuated."""
    known, disk = len(messages()), max((it for it in ALPHA.ask("disk ls") if it["host"] == BETA.number), key=lambda it: it["copies"])
    serial = disk["smart"]["serial"]
    BETA.monitor("qom-set", path=f"/machine/peripheral/nvme-{serial[-1]}", property="smart_critical_warning", value=4)
    summary = wait_until_told(known, "disk-failing")
    require(serial in summary and "reliability degraded" in summary, summary)
    until("the disk is evacuated", lambda: ALPHA.ask(f"disk show {disk['id']}")["state"] == "evacuated")
    print(manual(ALPHA, "holdfast disk show 3fa2", {"3fa2": disk["id"]}))
    manual(ALPHA, "holdfast disk rm 3fa2", {"3fa2": disk["id"]})
    if disk["encrypted"]:
        recipe.retire(BETA, Path(disk["path"]).name)
    return {"disk-failing"}


def removal():
    """Removing the package leaves no device, filter, port or unit. The host returns with its data."""
    manual(GAMMA, "holdfast guard expect --reason packages --for 30m")
    manual(GAMMA, "apt remove holdfast", stdin="y\n")
    left = GAMMA.run("ip -brief link; nft list tables; ovs-vsctl show; systemctl list-units --no-legend --type=service,socket,scope 'holdfast*'")
    require(not re.search(r"hf[btvp]|holdfast", left), left)
    manual(GAMMA, "apt install holdfast", stdin="y\n")
    manual(GAMMA, START)
    return {"guard-overruled"}


INSTALLATION = [install, configure]
HOSTS = INSTALLATION + [prove, cables, update, power_cut, blackout, backup, shutdown]
GUESTS = INSTALLATION + [debian_guest, secure_boot]
STORAGE = INSTALLATION + [multipath, fence_scsi, fence_mpath, encryption, failing_disk, removal]
