"""Runs the real Ansible for the tests of the collection. tasks/ansible.sh provides the programs and the environment."""

import json
import os
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
WORK = Path(os.environ["HOLDFAST_ANSIBLE_WORK"])
WAIT_SECONDS = 120


def run(*command, check=True, env=None, **options):
    """Runs a command, and returns the finished process. Its output is a part of a failure."""
    options.setdefault("input", "")
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, env=os.environ | (env or {}), timeout=900, check=False, **options)
    if check and done.returncode != 0:
        raise AssertionError(f"{' '.join(words)} exited with {done.returncode}:\n{done.stdout[-6000:]}\n{done.stderr[-3000:]}")
    return done


def until(what, condition):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"[timeout] waited in vain until {what}")
        time.sleep(0.2)
    return result


def changes(output):
    """Returns the number of changed tasks for each host, from the recap of ansible-playbook."""
    lines = output.rpartition("PLAY RECAP")[2].splitlines()
    return {line.split()[0]: int(line.split("changed=")[1].split()[0]) for line in lines if "changed=" in line}


def write_json(path, value):
    """Writes a playbook or an inventory. JSON is valid YAML."""
    path.write_text(json.dumps(value))
    return path
