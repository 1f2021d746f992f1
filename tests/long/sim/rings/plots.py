"""Chooses the rare faults of a run.  It gets at most two, so that it stays short."""

from attrs import frozen

from tests.long.sim.rings.creation import Creation
from tests.long.sim.rings.disk_faults import AbandonedDisk, ClonedDisk, EmptyDisk, OldDisk
from tests.long.sim.rings.replacement import Replacement
from tests.long.sim.rings.restored_files import (
    FilesOfAbandonedWorker,
    FilesWithNewDirectory,
    FilesWithOldDirectory,
    LostSender,
)
from tests.long.sim.rings.rollback import Rollback
from tests.long.sim.rings.routers import ROUTERS
from tests.long.sim.rings.strains import EndlessBlock, FullDisk, SteadyBlocks

WEIGHTS = {
    Replacement: 6,
    Rollback: 6,
    Creation: 2,
    EmptyDisk: 2,
    AbandonedDisk: 2,
    ClonedDisk: 2,
    OldDisk: 3,
    FilesWithOldDirectory: 4,
    FilesWithNewDirectory: 3,
    LostSender: 1,
    FilesOfAbandonedWorker: 2,
}
IN_EVERY_RING = (Replacement, EmptyDisk)
"""The faults that a ring also survives without ``hold``, or in the previous format."""
STRAINS = (FullDisk, EndlessBlock, SteadyBlocks)
OLD_FORMAT = "old ring format"
KINDS = (*(each.kind for each in (*WEIGHTS, *STRAINS)), OLD_FORMAT, ROUTERS)


@frozen
class Plot:
    hold: bool
    has_old_format: bool
    faults: tuple[type, ...]
    strain: type | None

    @property
    def replaces_cluster(self):
        return any(issubclass(each, Replacement) for each in self.faults)


def choose_plot(random, options):
    hold = random.random() < 0.87
    has_old_format = random.random() < 0.1 and hold and OLD_FORMAT not in options.without
    possible = list(WEIGHTS if hold and not has_old_format else IN_EVERY_RING)
    count = random.choices((0, 1, 2), (30, 50, 20))[0]
    drawn = random.choices(possible, [WEIGHTS[each] for each in possible], k=count)
    faults = tuple(
        each
        for each in dict.fromkeys(drawn)
        if each.kind not in options.without
        and (options.nodes <= 1 or not issubclass(each, Replacement))
    )
    strain = random.choice((*STRAINS, None, None))
    if drawn or (strain and strain.kind in options.without):
        strain = None
    return Plot(hold, has_old_format, faults, strain)
