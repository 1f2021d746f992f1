"""The process of one trial.  Its argument is an ``Order``, and it prints its rows, both as JSON."""

import asyncio
import pkgutil
import signal
import sys
from importlib import import_module
from inspect import iscoroutinefunction

import msgspec

import uring.client
from bench.growth.rows import Order
from bench.growth.scenarios import SCENARIOS
from bench.growth.trial import Trial

TRIAL_SECONDS = 600


def _import_client() -> None:
    """Load the client's lazy modules, whose constant cost would hide a row's growth."""
    for module in pkgutil.walk_packages(uring.client.__path__, "uring.client."):
        if ".backups." not in module.name:
            import_module(module.name)


def main(order: Order) -> None:
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"it took more than {TRIAL_SECONDS} s"))
    signal.alarm(TRIAL_SECONDS)
    scenario = pkgutil.resolve_name(f"bench.growth.scenarios.{SCENARIOS[order.scenario].function}")
    _import_client()
    with Trial(order) as trial:
        if iscoroutinefunction(scenario):
            asyncio.run(scenario(trial))
        else:
            scenario(trial)
    print(msgspec.json.encode(trial.rows).decode())


if __name__ == "__main__":
    main(msgspec.json.decode(sys.argv[1], type=Order))
