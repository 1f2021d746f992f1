"""Wraps each test, in the process that runs it: measures it, and checks what it leaves behind.

trial has no hook for that, and its workers report only outcomes.  So this module patches
``TestCase``, and appends its measurements to a file.
"""

import gc
import json
import os
import subprocess
import sys
import time
from contextlib import nullcontext
from functools import wraps

from twisted.internet.process import Process, PTYProcess
from twisted.python.failure import Failure
from twisted.trial import _synctest
from twisted.trial.unittest import SynchronousTestCase

from tests.runner.cpu_time import Meter
from tests.runner.forking import forked_starts
from tests.runner.timeouts import TimeoutDetector
from tests.selection import needs_real_starts
from tests.support import leftovers
from uring.testing.node import Host

GC_THRESHOLDS = (10_000, 20, 20)
"""With the defaults, a worker spends much of its time scanning the modules that it has imported."""
MODULES_PER_FREEZE = 300
MODULES_PER_LIBRARY = 10
"""Importing fewer modules takes too little time to excuse a test."""
_frozen_modules = 0


def supervise_tests(measurements):
    """Supervise all later tests of this process.  ``measurements`` is the path of the file."""
    os.environ.update(leftovers.marker())
    gc.set_threshold(*GC_THRESHOLDS)
    # Before each test, trial visits thousands of modules to forget the warnings that they have
    # issued.  Python does that by itself when trial then changes the filters.
    _synctest._setWarningRegistryToNone = lambda modules: None
    for process_class in (subprocess.Popen, Process, PTYProcess):
        _call_before(process_class, "__init__", lambda _: leftovers.process_used.set())
    _call_before(Host, "ask", lambda host: leftovers.share(host._process.pid))
    run = SynchronousTestCase.run
    meter = Meter()

    def run_supervised(test, result):
        SynchronousTestCase.run = run  # for the tests that this one runs
        try:
            _supervise(test, TimeoutDetector(result), meter, measurements)
        finally:
            SynchronousTestCase.run = run_supervised

    SynchronousTestCase.run = run_supervised


def _supervise(test, result, meter, measurements):
    _freeze_imports()
    baseline = leftovers.Baseline()
    leftovers.process_used.clear()
    modules, servers = len(sys.modules), leftovers.shared_count()
    loading_seconds = meter.read(uses_processes=False)
    began = time.monotonic()
    with nullcontext() if needs_real_starts(test) else forked_starts():
        SynchronousTestCase.run(test, result)
    try:
        baseline.check()
    except leftovers.LeftBehind:
        result.addError(test, Failure())
    cpu_seconds = meter.read(leftovers.process_used.is_set())
    has_imported = len(sys.modules) >= modules + MODULES_PER_LIBRARY
    has_paid_for_others = has_imported or leftovers.shared_count() > servers
    measurement = {
        "name": test.id(),
        "seconds": round(time.monotonic() - began, 3),
        "cpu_seconds": round(loading_seconds + cpu_seconds, 3),
        "own_cpu_seconds": None if has_paid_for_others else round(cpu_seconds, 3),
        "timed_out": result.timed_out,
        "used_process": leftovers.process_used.is_set(),
    }
    with open(measurements, "a") as file:
        file.write(json.dumps(measurement) + "\n")


def _freeze_imports():
    """Hide what has been imported from the collector, which hundreds of tests run explicitly."""
    global _frozen_modules
    if len(sys.modules) >= _frozen_modules + MODULES_PER_FREEZE:
        _frozen_modules = len(sys.modules)
        gc.collect()
        gc.freeze()


def _call_before(owner, name, function):
    method = getattr(owner, name)

    @wraps(method)
    def wrapper(self, *arguments, **options):
        function(self)
        return method(self, *arguments, **options)

    setattr(owner, name, wrapper)
