"""Runs the checks of a release, and rewrites their table in docs/verification.md. `./x release` calls this script.

Each finished run is appended to docs/verification.json, so an interruption loses only the running check. A result counts
until a later commit affects its check. A commit affects all checks, unless it changes only documents, or its message
has a trailer such as `Affects: lab, package`, `Affects: all but seeds` or `Affects: none`.

The table shows the last release's result for a check, unless a newer run counts. Its last column is written by hand.

usage: release.py TARGET_DIR SUITES FUZZERS LAST_RELEASE [ARGUMENTS], in the root of the tree
"""
import argparse
import fcntl
import functools
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

PAGE = Path("docs/verification.md")
RUNS = Path("docs/verification.json")
MARK = "<!-- ./x release rewrites the rest of this section, and keeps the last column. -->\n"
# All paths except the documents, and the corpus that the fuzzers renew.
CODE = [".", ":!*.md", ":!docs/*.png", f":!{RUNS}", ":!tests/fuzz/corpus/*.tar.gz"]
PROGRESS_SECONDS = 60
# The options that shorten a check, and leave its goals alone.
SHORTENING = re.compile(r"(?:--(?:minutes|histories|vms|kept) \d+ ?)+")
CI = "the machine of CI"
# The checks that search with a simulator, and the processor seconds that their runs must add up to.
SEARCHES = {"seeds": 3 * 3600, "histories": 3600}
# The patterns of a search's totals: its plays, those that failed, and its processor seconds.
TOTALS = r"(\d+) (?:runs,|histories have)", r"(\d+) (?:have )?failed", r"(\d+) processor seconds"
# The lines of a log that the record of its run keeps.
FIGURE = re.compile(
    r"^(?:.*\bfigure: | {6}(?=\S.*  ok$)|(?=(?:ok|over) .*\(goal |\d+ (?:passed,|runs,|steps passed|histories have)|#\d+\s+DONE|FAILED seed|Repeat it with: |x: |lab: ))(.*)", re.M
)


def fail(message, status=1):
    print(f"x: {message}", file=sys.stderr)
    sys.exit(status)


def git(*arguments):
    done = subprocess.run(["git", *arguments], text=True, capture_output=True)
    if done.returncode:
        fail(f"git {arguments[0]} failed, and a release needs the whole history: {done.stderr.strip()}")
    return done.stdout.strip()


def all_checks(suites, fuzzers):
    """Returns the arguments of ./x for each check, in the order in which they run."""
    checks = {"deny": ["deny"], "tests": ["test", "--all"], "incident": ["incident"]}
    checks |= {suite: ["test", suite] for suite in suites}
    checks |= {f"fuzz-{name}": ["fuzz", name, "--minutes", "10"] for name in fuzzers}
    return checks | {name: [name, "--minutes", "10"] for name in SEARCHES}


def head():
    return git("rev-parse", "--short=9", "HEAD")


@functools.cache
def trailers(old: str, new: str) -> list[str]:
    """Returns the text of the trailer of each commit that differs and changes code."""
    layout = "--format=%h %(trailers:key=Affects,valueonly,unfold,separator=%x2C)"
    lines = git("log", layout, f"{old}...{new}", "--", *CODE).splitlines()
    return [line.partition(" ")[2] or "all" for line in lines]


class Results:
    """The recorded runs, judged for one commit."""

    def __init__(self, checks, commit):
        self.checks, self.commit = checks, commit
        self.runs = json.loads(RUNS.read_text()) if RUNS.exists() else []

    def affected(self, trailer):
        every, names = set(self.checks), set(re.findall(r"[\w-]+", trailer))
        if trailer.startswith("all but "):
            return every - names
        # A misspelt name must not save a check from running.
        return every if names - {"none", *every} else names

    def current(self, check):
        runs = (run for run in self.runs if run["check"] == check)
        return [run for run in runs if not any(check in self.affected(names) for names in trailers(run["commit"], self.commit))]

    def totals(self, search):
        """Returns the sums of `TOTALS` over the runs of a search. The last figure of a run includes its earlier ones."""
        texts = ["\n".join(run["figures"]) for run in self.current(search)]
        return [sum(int(["0", *re.findall(pattern, text)][-1]) for text in texts) for pattern in TOTALS]

    def verdict(self, check):
        runs = self.current(check)
        if not runs:
            return "not run"
        # Only a run that began after a failure makes up for it, and only if it is no shorter. A search first repeats its
        # failed seeds.
        def is_made_up_for(failure):
            commands = failure["command"], " ".join(self.checks[check])
            later = (run for run in runs if run["passed"] and run["began"] >= failure["began"] + failure["seconds"])
            return any(check in SEARCHES or run["command"] in commands for run in later)

        if not all(run["passed"] or is_made_up_for(run) for run in runs):
            return "failed"
        if check not in SEARCHES:
            return "passed"
        # A simulator that has crashed names no seed to repeat.
        if any(not run["passed"] and not re.search("FAILED seed |Repeat it with: ", " ".join(run["figures"])) for run in runs):
            return "failed"
        return "unfinished" if self.totals(check)[2] < SEARCHES[check] else "passed"

    def has_passed_in_full(self, check, runs):
        return check in SEARCHES or any(run["check"] == check and run["passed"] and run["command"] == " ".join(self.checks[check]) for run in runs)

    def describe(self, check):
        verdict = self.verdict(check)
        return "passed, shortened" if verdict == "passed" and not self.has_passed_in_full(check, self.current(check)) else verdict

    def cell(self, check: str) -> str:
        """Returns the result as the table shows it: with the extent of a search, or of a shortened run."""
        verdict = self.verdict(check)
        shown = verdict if verdict == "passed" else f"**{verdict}**"
        runs = self.current(check)

        if check in SEARCHES and runs:
            total, failed, seconds = self.totals(check)
            return f"{shown}: {total:,} {check} in {seconds // 60} processor minutes, of which {failed} failed at first"
        if verdict == "passed" and not self.has_passed_in_full(check, runs):
            options = runs[-1]["command"].removeprefix(" ".join(self.checks[check])).strip()
            return f"passed with only `{options}`"
        return shown


def replace(path, text):
    temporary = path.with_suffix(".tmp")
    with temporary.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)


def version_in(changelog: str) -> str:
    """Returns the name of the first section. Cargo.toml would not do, because it keeps its version after a release."""
    return re.findall(r"^## (\S+)", changelog, re.M)[0]


def write_page(results: Results, last_release: str) -> None:
    """Rewrites the text between the page's mark and the next heading, and keeps each check's limit."""
    before, mark, rest = PAGE.read_text().partition(MARK)
    if not mark:
        fail(f"{PAGE} lacks the line {MARK.strip()}")
    table, heading, after = rest.partition("\n## ")
    limits = dict(re.findall(r"^\| `([\w-]+)` \|[^|]*\|[^|]*\|(.*)\|", table, re.M))

    released = Results(results.checks, last_release)
    released_version = version_in(git("show", f"{last_release}:CHANGELOG.md"))
    next_version = version_in(Path("CHANGELOG.md").read_text())

    lines = ["", "| check | version | result | limit |", "| --- | --- | --- | --- |"]
    machines = set()
    for check in results.checks:
        old_runs = released.current(check)
        is_released = old_runs and all(run in old_runs for run in results.current(check))
        shown, version = (released, released_version) if is_released else (results, next_version)
        lines.append(f"| `{check}` | {version} | {shown.cell(check)} |{limits.get(check, ' ')}|")
        machines |= {run["machine"] for run in shown.current(check)}
    if machines:
        lines += ["", f"The checks ran on {'; '.join(sorted(machines))}."]

    replace(PAGE, before + mark + "\n".join(lines) + "\n" + heading + after)


def record(checks, folder, last_release, runs):
    """Adds these runs, and renews the page. Several processes may do so at once."""
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        results = Results(checks, head())
        results.runs += runs
        replace(RUNS, json.dumps(results.runs, indent=1) + "\n")
        write_page(results, last_release)
    return results


def machine():
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{model[1] if model else os.uname().machine}, {os.cpu_count()} cores, {memory:.0f} GiB, Linux {os.uname().release.split('-')[0]}"


def changed_code(commit):
    return (git("diff", "--name-only", commit, "--", *CODE) or git("ls-files", "--others", "--exclude-standard", "--", *CODE)).splitlines()


def run_check(check, arguments, options, folder):
    arguments = arguments + options
    commit, began = head(), time.time()
    if changed := changed_code(commit):
        fail(f"a result must belong to a commit, but {changed[0]} is not committed")
    log = folder / f"{check}-{time.strftime('%m%d-%H%M%S')}-{os.getpid()}.log"
    print(f"{check}: ./x {' '.join(arguments)} >{log}", flush=True)
    environment = os.environ | {"HOLDFAST_RECORD_NAME": check, "NO_COLOR": "1"}
    environment.pop("HOLDFAST_BIN", None)
    with log.open("w") as output:
        process = subprocess.Popen(["./x", *arguments], stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment)
    while process.returncode is None:
        try:
            process.wait(PROGRESS_SECONDS)
        except subprocess.TimeoutExpired:
            last = log.read_text(errors="replace").strip().rpartition("\n")[2]
            print(f"  {(time.time() - began) / 60:.0f} min  {last.strip()[:100]}", flush=True)
    if -process.returncode in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        raise KeyboardInterrupt
    if process.returncode == 2 and options:
        fail(f"{check} has refused its options, so nothing was recorded; see {log}", 2)
    if process.returncode == 0 and (changed := changed_code(commit)):
        fail(f"{changed[0]} changed while {check} ran, so its result was not recorded")
    figures = FIGURE.findall(log.read_text(errors="replace").replace(f"{Path.cwd()}/", ""))
    return {
        "check": check, "command": " ".join(arguments), "commit": commit,
        "passed": process.returncode == 0, "began": round(began, 3),
        "seconds": round(time.time() - began, 3), "machine": machine(), "figures": list(dict.fromkeys(line[:240] for line in figures)),
    }


def run_in_ci(arguments, commit):
    """Returns the record of a run of the check `tests` that CI has passed. It makes up for no failure on that commit."""
    commit = git("rev-parse", "--short=9", "--verify", "--end-of-options", f"{commit}^{{commit}}")
    return {"check": "tests", "command": " ".join(arguments), "commit": commit, "passed": True,
            "began": int(git("log", "-1", "--format=%ct", commit)), "seconds": 0, "machine": CI, "figures": ["passed in CI"]}


def main():
    target, suites, fuzzers = Path(sys.argv[1]), sys.argv[2].split(), sys.argv[3].split()
    last_release = sys.argv[4]
    parser = argparse.ArgumentParser(add_help=False)
    parser.error = lambda message: fail(f"release: {message}; ./x help shows what it takes", 2)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--status", action="store_true")
    parser.add_argument("--again", action="store_true")
    parser.add_argument("--ci")
    words = sys.argv[5:]
    end = words.index("--") if "--" in words else len(words)
    given, options = parser.parse_intermixed_args(words[:end]), words[end + 1:]
    if options and (len(given.names) != 1 or not SHORTENING.fullmatch(" ".join(options))):
        parser.error("only one check takes options after --, and only --minutes, --histories, --vms or --kept, with a number")
    checks, folder = all_checks(suites, fuzzers), target / "verification"
    for name in set(given.names) - set(checks):
        fail(f"there is no check '{name}'; the checks are {', '.join(checks)}", 2)
    folder.mkdir(parents=True, exist_ok=True)
    names = given.names or checks
    results = record(checks, folder, last_release, [run_in_ci(checks["tests"], given.ci)] if given.ci else [])
    if options and not results.has_passed_in_full(given.names[0], results.runs):
        fail(f"{given.names[0]} has never passed in full, so it cannot be shortened", 2)
    for check in [] if given.status or given.ci else names:
        is_due = results.verdict(check) != "passed" or given.again
        while is_due:
            results = record(checks, folder, last_release, [run_check(check, checks[check], options, folder)])
            is_due = results.verdict(check) == "unfinished"
    for check in names:
        print(f"{check:14}{results.describe(check)}")
    return any(results.verdict(check) != "passed" for check in names)


try:
    sys.exit(main())
except KeyboardInterrupt:
    fail("interrupted; ./x release continues with the checks that have not passed", 130)
