"""Runs one seed, in the kind of world that its options name."""

import gc

from tests.long.sim.jobs.world import JobWorld
from tests.long.sim.rings.orders.world import OrderWorld
from tests.long.sim.rings.world import RingWorld
from tests.long.sim.routers.world import RouterWorld
from tests.long.sim.sessions.world import SessionWorld
from tests.long.sim.world import Options, Outcome, World

LAYERS = {
    "nodes": World,
    "jobs": JobWorld,
    "rings": RingWorld,
    "orders": OrderWorld,
    "routers": RouterWorld,
    "sessions": SessionWorld,
}


def simulate(seed: int, options: Options | None = None) -> Outcome:
    """Run one seed.

    Without the garbage collector, which would look at the same living objects again and again.
    """
    collects = gc.isenabled()
    gc.disable()
    try:
        options = options or Options()
        return LAYERS[options.layer](seed, options).run()
    finally:
        gc.collect(0)
        if collects:
            gc.enable()
