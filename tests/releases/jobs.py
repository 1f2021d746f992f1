"""Starts jobs_program.py, and checks that one version continues the jobs of another."""

import inspect
import json
import select
import subprocess
from contextlib import contextmanager

from tests.releases import jobs_program
from tests.releases.contents import TIMEOUT_SECONDS
from tests.releases.jobs_program import DATA, ONCE, SCHEDULE, STATES, jobs_to_resume
from tests.support.programs import environment_for


@contextmanager
def running(python, action, endpoints, prefix="stored", *, token="", ttl=15, days_behind=0):
    """Yield the process of jobs_program.py and its report, and then kill it."""
    program = [jobs_program.__file__]
    if action == "leave":  # a file's path would be stored in the tracebacks of failed jobs
        program = ["-c", inspect.getsource(jobs_program)]
    words = [*program, action, prefix, str(ttl), str(days_behind), *endpoints]
    with subprocess.Popen(
        [python, "-P", *words],
        env=environment_for(python) | ({"URING_TOKEN": token} if token else {}),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        bufsize=0,  # select() would not see buffered lines
    ) as process:
        try:
            yield process, _read_report(process.stdout)
        finally:
            process.kill()


def _read_report(output):
    log = b""
    while select.select([output], [], [], TIMEOUT_SECONDS)[0] and (line := output.readline()):
        if line.startswith(b'{"'):
            return json.loads(line)
        log += line
    raise RuntimeError(f"not all jobs have started:\n{log.decode()}")


def problems(left, resumed):
    """Compare the reports of ``leave`` and ``resume``, and yield what is wrong."""
    for state in STATES:
        before, after = left["after"][state], resumed["after"][state]
        if resumed["before"][state] != before:
            yield f"{state}: {before} was stored, but {resumed['before'][state]} was found"
        kept = {"distant", ONCE} if state == "failed" else {"distant"}
        for name in kept:
            if after["timers"].get(name) != before["timers"][name]:
                yield f"{state}: the timer {name} has changed to {after['timers'].get(name)}"
        if ONCE in after["timers"].keys() - kept:
            yield f"{state}: the timer {ONCE} was not deleted after its run"
        runs = resumed["runs"][state]
        if runs.keys() - {"yearly"} != jobs_to_resume(state):
            yield f"{state}: the jobs that ran are {sorted(runs)}"
        for name in runs.keys() & jobs_to_resume(state):
            (previous,) = left["runs"][state].get(name, [None])
            if problem := _run_problem(state, name, previous, runs[name]):
                yield f"{state}: {name} {problem}: {previous}, then {runs[name]}"


def _run_problem(state, name, previous, runs):
    first = runs[0]
    if len({run["id"] for run in runs}) != len(runs):
        return "ran twice"
    if first["data"] != (None if name == SCHEDULE else DATA):
        return "has other data"
    if previous and first["token"] <= previous["token"]:
        return "has a token that does not rise"
    if state in ("retrying", "running"):
        if (first["id"], first["due"], first["attempt"]) != (previous["id"], previous["due"], 2):
            return "did not continue with the second attempt"
    elif first["attempt"] != 1 or (previous and first["due"] <= previous["due"]):
        return "did not continue with a new run"
    return None
