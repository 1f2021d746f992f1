"""Runs the guarantees of a setup, or repeats its scenarios with a fault at each statement."""

import logging
import re
import signal
import sys
import time
import traceback
from concurrent.futures import Future
from itertools import count
from queue import SimpleQueue
from threading import Event, Lock

from attrs import Factory, define

from tests.contract.faults import FAULTS, Target
from tests.contract.guarantees import (  # noqa: F401
    delayed_tasks,
    items,
    jobs,
    locks,
    outbox,
    recovery,
)
from tests.contract.guarantees.registry import GUARANTEES
from tests.contract.scenarios import SCENARIOS
from tests.contract.setups import SETUPS, applies
from tests.contract.sites import expect, running_site
from tests.support.waiting import WAIT_SECONDS, TimedOut

NO_FAULT = "none"
FAULT_TIMEOUT_SECONDS = 2
"""The timeout of the application's client and pool.  Many faults last at least that long."""
LOG_CHARACTERS = 1500

log = logging.getLogger(__name__)
_numbers = count()
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
_WITHOUT_DEADLINE = re.compile(
    r"contract_"  # the application's queries
    r"|^SELECT set_config\(\?, \?, false\)$"  # Django sets a new connection's time zone
    r"|^SET search_path"  # django-tenants
    r"|^INSERT INTO \S*uring_(item_)?outbox"  # a change waits for its row
)
_TRANSACTION_CONTROL = re.compile("BEGIN|COMMIT|ROLLBACK|SAVEPOINT|RELEASE")


@define
class Result:
    """The outcome of one setup under one fault."""

    setup: str
    fault: str
    passed: int = 0
    missed: int = 0
    """Repetitions that did not send the statement, such as one of a periodic sweep."""
    failures: list[str] = Factory(list)
    timeouts: int = 0
    """How many of the failures are waits that ran out."""
    seconds: float = 0

    def fail(self, site, function, where=""):
        """Record the current exception, and prepare the site for the next check."""
        command = f"tox -e contract -- {self.setup} --faults {self.fault} -k {function.__name__}"
        output = site.worker.log.read_text()[-LOG_CHARACTERS:]
        error = traceback.format_exc(limit=-4)
        self.failures.append(f"{command}\n{where}{error}The end of the worker's log:\n{output}")
        self.timeouts += isinstance(sys.exception(), TimedOut)
        log.info("%s: FAILED %s%s", self.setup, where, error)
        site.recover()


def _interrupt_once(number, frame):
    """Leave the site, and let no second signal keep it from stopping its servers."""
    for each in _STOP_SIGNALS:
        signal.signal(each, lambda number, frame: None)
    raise KeyboardInterrupt


def prepare_process(is_verbose):
    """Prepare a process of a pool for :func:`run`."""
    for each in _STOP_SIGNALS:
        signal.signal(each, _interrupt_once)
    if is_verbose:
        logging.basicConfig(format="%(asctime)s %(message)s", stream=sys.stdout)
        log.setLevel(logging.INFO)


def has_fault(setup, fault):
    return fault == NO_FAULT or FAULTS[fault].needs <= SETUPS[setup]


def run(setup, fault=NO_FAULT, *, only="", stride=1, wait_seconds=WAIT_SECONDS):
    """Return a Result.  Raises SkipTest if a server is not installed.

    :param only: Selects the guarantees or scenarios whose names contain this text.
    :param stride: Injects the fault only at every ``stride``-th statement.
    """
    result = Result(setup, fault)
    began = time.monotonic()
    if fault == NO_FAULT:
        with running_site(setup, wait_seconds=wait_seconds) as site:
            _check_guarantees(site, result, only)
    else:
        with running_site(
            setup,
            timeout=FAULT_TIMEOUT_SECONDS,
            has_standby=fault == "promoted-standby",
            wait_seconds=wait_seconds,
        ) as site:
            _check_scenarios(site, result, only, stride)
    result.seconds = time.monotonic() - began
    return result


def _new_name():
    return f"case{next(_numbers):06}"


def _check_guarantees(site, result, only):
    for function, needs in GUARANTEES.items():
        if only in function.__name__ and applies(needs, site.traits):
            log.info("%s: %s", result.setup, function.__name__)
            name = _new_name()
            try:
                function(site, name)
            except Exception:
                site.open_gate(name)
                result.fail(site, function)
            else:
                result.passed += 1


def _check_scenarios(site, result, only, stride):
    fault = FAULTS[result.fault]
    cases = [
        (scenario, statement)
        for scenario in SCENARIOS
        if only in scenario.play.__name__ and applies(scenario.needs, site.traits)
        for statement in _statements_of(site, scenario)
    ]
    for scenario, statement in cases[stride // 2 :: stride]:
        log.info("%s: %s, %s at %s", result.setup, scenario.play.__name__, result.fault, statement)
        try:
            # After the previous fault, a dead connection may end the first try early.
            was_injected = any(_play_with_fault(site, scenario, statement, fault) for _ in range(2))
            if result.fault != "promoted-standby":  # which may lack the last commits
                expect(recovery.stored_alarms(site), [])
        except Exception:
            result.fail(site, scenario.play, f"at {statement}\n")
        else:
            result.passed += was_injected
            result.missed += not was_injected


def _statements_of(site, scenario):
    """Play the scenario without a fault, and return the statements that its process sends."""
    scenario.play(site, _new_name())  # A process sends some statements only on first use.
    statements = []
    proxy = getattr(site, scenario.process).to_database
    with proxy.observed(lambda statement, link: statements.append(statement)):
        scenario.play(site, _new_name())
    return [each for each in statements if each.occurrence == 1 or not scenario.waits_for_sweep]


def _has_deadline(scenario, statement):
    if _WITHOUT_DEADLINE.search(statement.text):
        return False
    if scenario.process == "web" and _TRANSACTION_CONTROL.match(statement.text):
        # A request's own transaction ends after a write to the application's table.
        return statement.text.startswith("COMMIT") and "uring_" in statement.previous
    return True


def _play_with_fault(site, scenario, statement, fault):
    """Return whether the scenario has sent ``statement``."""
    process = getattr(site, scenario.process)
    injection: SimpleQueue[Future] = SimpleQueue()
    has_begun = Event()
    # Taken by the injection, or by the end of the scenario.  A statement can be observed just as
    # the scenario ends, and a fault that nobody waits for would overlap the next one.
    only_chance = Lock()

    def inject(link):
        try:
            with fault.inject(Target(site, process, link, _has_deadline(scenario, statement))):
                has_begun.set()
        finally:
            has_begun.set()

    def observe(sent, link):
        if sent == statement and only_chance.acquire(blocking=False):
            injection.put(site.threads.submit(inject, link))
            has_begun.wait()

    try:
        with process.to_database.observed(observe):
            scenario.play(site, _new_name())
    finally:
        was_injected = not only_chance.acquire(blocking=False)
        if was_injected:
            injection.get().result()
    return was_injected
