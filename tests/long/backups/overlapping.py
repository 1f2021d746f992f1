"""Runs cases that mostly wait side by side.  A site changes the environment of its process."""

import io
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
from contextlib import redirect_stderr, redirect_stdout
from functools import partial

from tests.long.runner import Report


def run_overlapping(report, run_case, names, processes):
    """Return the results of ``run_case``."""
    returned = []
    with ProcessPoolExecutor(processes, multiprocessing.get_context("spawn")) as pool:
        results = pool.map(partial(_capture, run_case), names)
        for name, (output, failures, result) in zip(names, results, strict=True):
            print(output, end="", flush=True)
            report.check([(f"the case {name} has passed", not failures)])
            returned.append(result)
    return returned


def _capture(run_case, name):
    report = Report()
    output = io.StringIO()
    with redirect_stdout(output), redirect_stderr(output):
        result = run_case(report, name)
    return output.getvalue(), report.failures, result
