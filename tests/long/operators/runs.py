"""Runs one cell or one seed, in a process of its own."""

import re
import shlex
import signal
from collections import Counter

from tests.long.operators.drill import Drill, Plan, obey_permissions
from tests.long.operators.table import check_outcome


def _run(report, name, plan, asked):
    obey_permissions()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # which stops all machines
    with report.scenario(re.sub(r"\W+", "-", name)) as directory:
        drill = Drill(directory, plan, asked.release)
        is_over = False
        try:
            drill.run()
            is_over = True
            report.check([(f"{name}: {len(drill.faults) or 'no'} faults", not drill.faults)])
            if plan.is_plain and not drill.faults:
                report.check(check_outcome(drill))
        finally:
            if drill.faults or asked.story or not is_over:
                print(*drill.site.story, sep="\n")
            for log in directory.glob(
                "*.log"
            ):  # the report would print them, but the story is enough
                log.rename(log.with_suffix(".txt"))
        return drill
    return None


def run_cell(asked, report, name):
    shape, store, action = name.split(", ")
    plan = Plan(shape, False, {1: [(store, action)]}, asked.first_seed, is_plain=True)
    _run(report, name, plan, asked)


def run_seed(asked, report, seed):
    plan = Plan.of_seed(seed, asked.events)
    if asked.steps:
        plan = plan._replace(steps={it: plan.steps[it] for it in map(int, asked.steps.split(","))})
    drill = _run(report, f"seed {seed}", plan, asked)
    if drill is None or drill.faults:
        options = ["--first-seed", str(seed), "--seeds", "1", "--events", str(asked.events)]
        options += ["--release"] if asked.release else []
        steps = ",".join(map(str, plan.steps))
        print(f"to repeat it: tox -e long -- operators drill {shlex.join(options)} --steps {steps}")
    return Counter() if drill is None else drill.counts
