"""Schedules, timers, locks and elections in real processes that are killed: ``tox -e recipes``."""

import sys
from pathlib import Path

from tests.support.programs import environment_for
from tests.support.waiting import wait_until


def start_worker(site, role, *arguments, python=sys.executable):
    command = [python, Path(__file__).with_name("worker.py"), role, site.directory, *arguments]
    return site.start(role, command, env=environment_for(python))


def wait_ready(site, role, workers):
    wanted = {each.pid for each in workers}
    wait_until(lambda: wanted <= {each[1] for each in site.events(role, "ready")})
