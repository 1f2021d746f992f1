"""Tests of uring; run them with bin/test, or with trial from the checkout's root.

On its own, trial cannot run Django's cases; ``integrations/django/test_project.py`` explains how
bin/test does.

Most folders mirror a package, but ``request_handlers`` is tested through the APIs, in
``server/api``.  ``end_to_end`` runs nodes and commands in real processes, ``compat`` and
``releases`` check the latest API and the stored data of all releases, and ``abuse`` sends invalid
requests over raw sockets.  ``platforms`` imitates macOS and Windows; mark a test of Linux's own
features with a decorator from its ``features.py``.  To run the quick tests as on macOS::

    PYTHONPATH=$PWD/tests/platforms/macos python -m tests quick -j3

Unit tests use ``task.Clock`` and Hypothesis.  Helpers that several modules need belong in a module
without tests.  Tests must pass on a busy machine, so wait for conditions instead of sleeping.

Slow tests
----------

bin/test should finish in about five minutes on two cores.  If a test takes more than about 0.15
seconds, or 0.3 for a safety check, decorate it or its class with ``selection.slow``.  Keep it quick
if no other quick test reaches its module.  bin/test names the quick tests above 0.3 CPU seconds,
and ``bin/test --reporter=timing TEST`` prints each test's duration.  After ``.ci/run``, run
``python -m tests.runner.durations build/ci/*.jsonl``, so that the longest tests start first.

In a property test, write ``max_examples=examples(200)``, with ``support.properties.examples``.  It
tries five examples among the quick tests, and all of them if you name it.  With the variable
``CI``, it tries the same ones each time.

Real processes
--------------

These helpers are in ``support``:

- ``nodes.running_nodes``, or ``running_cluster`` under the reactor, starts nodes.
- ``etcd.running_etcd`` starts etcd, and ``shared_etcd`` one that tests can share.
- ``programs.Program`` runs another program, and ``older_release.older_source`` the latest release.
- ``leftovers.shared_fixture`` shares a server between tests, each of which must ask for it.
- ``shared_folders.built_once`` builds files once for all workers.
- ``waiting.wait_until``, or ``await until`` under the reactor, waits for a condition.

``end_to_end/base.py`` has test cases that stop their nodes and commands, and ``browsing.py`` one
for Chromium.  Prefer ``await self.shared(3)`` to a cluster of your own, and poll with a client
instead of a ``uring`` command.

On Linux, bin/test forks nodes to save their imports; ``runner/forking.py`` says which tests must
opt out.  A test fails if one of its threads or processes still runs 30 seconds after its end.
"""

import os
import sys
from pathlib import Path

MEASUREMENTS_VARIABLE = "TEST_MEASUREMENTS"
"""Tells trial's workers that ``tests.runner`` has started them, and names its file."""

# Hundreds of child processes import this package, too.  Hypothesis would delay each by 0.5 s.
if "twisted.trial.runner" in sys.modules:
    from tests.support.properties import configure_hypothesis

    configure_hypothesis()

if _measurements := os.environ.pop(MEASUREMENTS_VARIABLE, None):
    from tests.runner.supervision import supervise_tests

    supervise_tests(_measurements)

# Tests run scripts and the manual's commands, often as root.  None of them may install a package.
_STAND_INS = str(Path(__file__).absolute().parent / "support" / "package_managers")
_folders = [each for each in os.get_exec_path() if each != _STAND_INS]
os.environ["PATH"] = os.pathsep.join([_STAND_INS, *_folders])
