"""The manual's command lines, and the checks that follow every step."""
import json
import re
import textwrap
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from servers import SERVERS, Failed, require, until

MANUAL = "\n".join(page.read_text() for page in (Path(__file__).resolve().parents[2] / "docs/manual").glob("*.md"))
LINES = {re.sub(r" +# .*", "", line).strip() for line in MANUAL.splitlines() if line.startswith("    ")}
# A busy emulated server does need half a second for a write, so this notification is true in any step.
ALWAYS_POSSIBLE = {"disk-slow"}


def manual(server, line, instead=None, stdin=""):
    """Runs a line of the manual. `instead` has the lab's values for those of the example."""
    require(line in LINES, f"the manual no longer has the line `{line}`")
    for example, own in (instead or {}).items():
        require(example in line, f"`{line}` has no {example}")
        line = line.replace(example, own)
    # The guard would report the examples' network, because it is not a private one.
    line = line.replace("192.0.2.", "10.0.2.")
    print(f"  {server.name}# {line}", flush=True)
    return server.run(line, stdin)


def manual_file(start):
    """Returns the manual's indented block that begins with this text."""
    block = re.search(rf"^    {re.escape(start)}.*\n(    .*\n)*", MANUAL, re.MULTILINE)
    require(block, f"the manual no longer has a block that begins with `{start}`")
    return textwrap.dedent(block[0])


def on_all(work):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(work, SERVERS))


def messages():
    return [json.loads(line) for line in Path("messages.jsonl").read_text().splitlines()]


def raised(known):
    """Returns the summary of each alarm that was sent after the first `known` messages, by code."""
    new = (message for message in messages()[known:] if message["kind"] != "ended")
    return {alarm["code"]: alarm["summary"] for message in new for alarm in message["alarms"]}


def wait_until_told(known, code):
    summary = until(f"a notification about {code} arrives", lambda: raised(known).get(code))
    print(f"  notified: {summary}", flush=True)
    return summary


def wait_until_healthy():
    def check():
        status = SERVERS[0].ask("status")
        problems = [it["summary"] for it in status["problems"] if it["code"] != "upgrade-unconfirmed"]
        require(status["health"] == "healthy" and not problems, problems)
        return status

    return until("the cluster is healthy, and has no problem", check)


def after_step(known, expected):
    """Checks health, units and guards, and that no notification has arrived but those with the `expected` codes."""
    def guards():
        reports = {host["name"]: host.get("guard") for host in wait_until_healthy()["hosts"]}
        return all(guard and guard["running"] for guard in reports.values()) and reports

    # A guard answers only after its first scan.
    reports = until("all guards run", guards)
    require(not any(guard["total"] for guard in reports.values()), f"the guards report {reports}")
    failed = on_all(lambda server: server.run("systemctl --failed --no-legend; systemctl show -P NRestarts holdfast").strip())
    if set(failed) != {"0"}:
        print(*on_all(lambda server: server.run("networkctl list; journalctl --boot --no-pager --priority warning")), sep="\n")
        raise Failed(f"units have failed, or a daemon has restarted by itself: {failed}")
    others = [summary for code, summary in raised(known).items() if code not in expected | ALWAYS_POSSIBLE]
    require(not others, f"unexpected notifications: {others}")
