"""Run it: ``python -m tests.long.routers [SCENARIO...]``; ``--help`` lists the scenarios."""

import asyncio

from contrib import sandbox
from tests.integrations.asgi.conformance.setups import SETUPS, run_cases
from tests.long.routers import (
    endings,
    faults,
    mixed,
    ring_faults,
    ring_moves,
    ring_waits,
    rooms,
    sizes,
)
from tests.long.routers.site import running_site
from tests.long.runner import Parser, Report, none_of
from tests.support.servers import require_servers

SCENARIOS = {
    each.__name__: each
    for each in (
        *(rooms.rooms, faults.restart, faults.kill, faults.pause, faults.outage, faults.workers),
        *(sizes.upload, sizes.sockets, sizes.churn),
        *(ring_moves.ring_fastapi, ring_moves.ring_django, ring_moves.ring_sockets),
        *(ring_moves.ring_backoff, ring_moves.ring_workers),
        *(ring_faults.ring_faults, ring_faults.ring_disks),
        *(endings.end_stop, endings.end_recycle, endings.end_reload, endings.end_outage),
        *(endings.ring_end_stop, endings.ring_end_recycle, endings.ring_end_reload),
        *(endings.ring_end_move, endings.ring_end_outage),
        *(ring_waits.ring_restart, ring_waits.ring_download, mixed.mixed, mixed.ring_mixed),
    )
}


def conformance(directory):
    for number, setup in enumerate(SETUPS):
        (place := directory / str(number)).mkdir()
        failures = [f"{name}: {text}" for name, text in run_cases(setup, place) if text]
        yield none_of(f"failed cases for {setup}", failures)


def in_sandbox(name):
    """Run a scenario in namespaces of its own, so that its mounts end with it."""
    if lacking := sandbox.lacking():
        print(f"skipped {name}: {lacking}", flush=True)
    else:
        yield f"{name} has passed", sandbox.run_inside("tests.long.routers", [name]) == 0


if __name__ == "__main__":
    parser = Parser(__doc__, ["conformance", *SCENARIOS])
    parser.add_size("--keys", "churn", 100_000, "short-lived keys; far fewer reveal no leak")
    parser.add_size("--backoff-seconds", "ring_backoff", 600, "how long load fails, at most 600")
    parser.add_size("--faults", "ring_faults", 20, "kills and pauses; five cover each kind")
    asked = parser.parse_args()
    require_servers("nginx")
    if sandbox.is_inside():
        sandbox.run("ip", "link", "set", "lo", "up")
    with Report() as report:
        for name in asked.scenarios:
            if name == "ring_disks" and not sandbox.is_inside():
                report.check(in_sandbox(name))
                continue
            with report.scenario(name) as directory:
                if name == "conformance":
                    report.check(conformance(directory))
                    continue
                with running_site(directory) as site:
                    report.check(asyncio.run(SCENARIOS[name](site, **asked.sizes[name])))
