"""Runs cases that mostly wait side by side.  A site changes the environment of its process."""

import io
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
from contextlib import redirect_stderr, redirect_stdout
from functools import partial
from threading import Event

from tests.long.runner import Report

_interrupted = Event()
"""A pool's process survives an interrupt, and would begin the cases that it has been sent."""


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
    if _interrupted.is_set():
        raise KeyboardInterrupt
    report = Report()
    output = io.StringIO()
    try:
        with redirect_stdout(output), redirect_stderr(output):
            result = run_case(report, name)
    except KeyboardInterrupt:
        _interrupted.set()
        raise
    return output.getvalue(), report.failures, result
