"""Tests of the recipes in real processes that are killed: ``tox -e long -- recipes``.

The run covers schedules, locks and elections, and has these scenarios for timers and rate limits:

- ``timers``: each of 20,000 timers must take effect once. The ``--timers`` and ``--rate`` options
  set the number and rate of timers.
- ``keyed_timers``: workers of all three clients share timers that have concurrency keys. No key
  may exceed ``per_key``, no timer may be lost, and no slot may stay taken.
- ``slow_waiting``, ``slow_refused``, ``fast_waiting`` and ``fast_refused``: eight processes share a
  rate limit of 5 or 100 calls per second, and attempt ten times that rate. The processes and the
  leader are killed repeatedly. The permitted calls must reach 90 % of the limit and never exceed
  it.
- ``limited_timers``: 5,000 timers that are limited to 100 per second must finish within a minute.
- ``postponed``: snoozed and retried runs must survive their worker's death, even if a worker from
  another release takes over (``--beside``).
"""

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
