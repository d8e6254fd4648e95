"""The frame of every module: its connection, its result, and the loop that reads an object and then acts on it."""

import time

from ansible.module_utils.basic import AnsibleModule, env_fallback

from .api import Client, Failure, NotFound, Outdated, Uncertain, by_name, read_token

POLL_SECONDS = 0.5
TASK_WAIT_MS = 20000
# Number of times that a module reads an object again, because it has changed meanwhile.
MAX_ATTEMPTS = 8

SHARED_OPTIONS = {
    "api_addresses": {"type": "list", "elements": "str", "required": True, "fallback": (env_fallback, ["HOLDFAST_ADDRESSES"])},
    "api_token": {"type": "str", "no_log": True, "fallback": (env_fallback, ["HOLDFAST_TOKEN"])},
    "api_token_file": {"type": "path", "fallback": (env_fallback, ["HOLDFAST_TOKEN_FILE"])},
    "api_timeout": {"type": "int", "default": 60},
    "wait_timeout": {"type": "int", "default": 600},
}


class Run:
    """A single run of a module."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.check_mode = module.check_mode
        self.api = None
        self.result = {"changed": False}
        self.diff = {}
        self.identity = None

    @classmethod
    def main(cls, options, work, **rules):
        """Calls `work` with a run, and ends the module. `rules` are further arguments of AnsibleModule."""
        run = cls(AnsibleModule(argument_spec={**SHARED_OPTIONS, **options}, supports_check_mode=True, **rules))
        try:
            token = read_token(run.params["api_token"], run.params["api_token_file"])
            run.api = Client(run.params["api_addresses"], token, run.params["api_timeout"])
            run.converge(work)
        except Failure as failure:
            run.module.fail_json(msg=str(failure), code=failure.code, **run.result)

        if run.module._diff and run.result["changed"]:
            run.result["diff"] = run.diff
        run.module.exit_json(**run.result)

    def converge(self, work):
        """Repeats `work`, which reads before it acts, while its requests find the object changed or gone."""
        for attempts_left in reversed(range(MAX_ATTEMPTS)):
            try:
                self.api.require_majority()
                return work(self)
            except (Outdated, NotFound):
                if not attempts_left:
                    raise
                time.sleep(POLL_SECONDS)
        return None

    def read(self, collection, name):
        """Returns the object with this name, or None. Fails if that is another object than at the first reading."""
        found = self.api.find(by_name(collection, name))
        if found and self.identity not in (None, found["id"]):
            raise Failure(f"Another object has taken the name {name} meanwhile, and was left alone.", "replaced")
        if found:
            self.identity = found["id"]
        return found

    def read_vm(self, name):
        """Returns a VM that must exist. In check mode it returns None instead, because an earlier task may create the VM."""
        vm = self.read("vms", name)
        if vm:
            return vm
        if not self.check_mode:
            raise Failure(f"There is no virtual machine named {name}, or the token has no role on it.", "not-found")
        self.warn([f"There is no virtual machine named {name} yet, so this task could not be checked."])
        self.result["changed"] = True
        return None

    def show(self, before, after):
        """Records the difference. After a repetition, it still begins with the state that was read first."""
        self.diff.setdefault("before", before)
        self.diff["after"] = after

    def change(self, method, path, body=None, query=None, revision=None, has_dry_run=True):
        """Sends a change, and returns the answer. Check mode sends a dry run, or else returns None."""
        if self.check_mode and not has_dry_run:
            self.result["changed"] = True
            return None

        query = {**(query or {}), **({"dry_run": True} if self.check_mode else {})}
        try:
            answer = self.api.request(method, path, body, query, revision)
        except Uncertain:
            self.result["changed"] = True
            raise

        self.result["changed"] = True
        self.warn(answer.get("warnings", []))
        self.warn(loss["text"] if isinstance(loss, dict) else loss for loss in answer.get("losses", []))
        return answer

    def change_once(self, path, body=None, has_dry_run=True):
        """Sends a POST whose effect cannot be read afterwards, such as a reset. An unknown outcome is a failure."""
        try:
            return self.change("POST", path, body, has_dry_run=has_dry_run)
        except Uncertain as error:
            raise Failure(f"The request was not repeated, because it may have been executed: {error}", error.code) from error

    def warn(self, sentences):
        for sentence in sentences:
            self.module.warn(sentence)

    def poll(self, read, is_done, seconds=None):
        """Returns the first result of `read` that is done, or the last one when the time is over."""
        deadline = time.monotonic() + (self.params["wait_timeout"] if seconds is None else seconds)
        while True:
            value = read()
            if is_done(value) or time.monotonic() >= deadline:
                return value
            time.sleep(POLL_SECONDS)

    def finish(self, task):
        """Waits for a task, and returns it. Fails unless it succeeds."""
        wait_ms = min(TASK_WAIT_MS, self.params["wait_timeout"] * 1000)
        path = f"/v1/tasks/{task}"
        try:
            ended = self.poll(lambda: self.api.get(path, wait_ms=wait_ms), lambda it: it["state"] != "running")
        except NotFound as error:
            raise Failure(f"The outcome of task {task} is unknown: {error}", "unknown") from error

        if ended["state"] == "running":
            raise Failure(f"Task {task} ({ended['description']}) goes on after wait_timeout; see `holdfast task ls`.", "timeout")
        if ended["state"] != "done":
            raise Failure(f"Task {task} ({ended['description']}) failed: {ended.get('error')}", ended.get("error_code"))
        return ended
