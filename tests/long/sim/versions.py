"""Worlds whose cluster version changes.

In some, the nodes are upgraded one by one to an imagined next release, and now and then one goes
back.  Others begin with the stored data of a version below the floor.
"""

from collections.abc import Iterable
from random import Random
from typing import TYPE_CHECKING, Any

from uring.raft_node.members.cluster_version import FLOOR, VERSION
from uring.raft_node.members.member import decode_member
from uring.raft_node.raft.membership import decode_conf_change
from uring.raft_node.raft.types import Entry

if TYPE_CHECKING:
    from tests.long.sim.process import Host
    from tests.long.sim.world import World

SHARE = 0.3
"""Of the worlds, those in which not all nodes have the newest program from the beginning."""
OLD_DATA_SHARE = 0.15


class Upgrade:
    """Which host runs which program."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.random = world.random("versions")
        self.is_mixed = self.random.random() < SHARE
        self.has_old_data = self.random.random() < OLD_DATA_SHARE
        self._chance: dict[int, Random] = {}

    @property
    def newest(self) -> int:
        """The version that all nodes support in the end."""
        return VERSION + self.is_mixed

    def first_versions(self, hosts: dict[int, Host], members: int) -> int:
        """Give each host its program, and return the version that the cluster begins with."""
        for host in hosts.values():
            host.cluster_version = self.random.choice((VERSION, VERSION, self.newest))
        if self.has_old_data:
            self.world.faults.counts["old data"] += 1
            return self.random.randrange(1, FLOOR)
        return min(host.cluster_version for host in hosts.values() if host.id <= members)

    def begin(self) -> None:
        """Let operators begin."""
        if self.is_mixed:
            self._later()

    def _later(self) -> None:
        self.world.schedule(self.random.expovariate(0.8), "", self._act)

    def _act(self) -> None:
        if not self.world.faults.active:
            return
        self._later()
        host = self.world.hosts[self.random.choice(self.world.nodes())]
        back = self.random.random() < 0.2
        if not back and host.cluster_version < self.newest:
            self._change(host, self.newest, "upgraded")
        elif back and self._may_go_back(host):
            self._change(host, VERSION, "downgraded")

    def _may_go_back(self, host: Host) -> bool:
        """As far as an operator can see: the cluster may be about to be at the next version."""
        node = None if host.life is None else host.life.node
        return (
            node is not None
            and node.context.directory.state.cluster_version < self.newest == host.cluster_version
        )

    def _change(self, host: Host, version: int, what: str) -> None:
        host.cluster_version, host.went_back = version, version < host.cluster_version
        self.world.faults.counts[what] += 1
        self.world.note(None, f"node {host.id} is {what}")
        if host.life is not None:
            self.world.end(host.life, f"it is {what}", power=False)

    def refused(self, host: Host) -> bool:
        """Return whether a process may have ended because its program is too old; mend that.

        Only who went back may: a cluster waits for everybody else.
        """
        if not host.went_back:
            return False
        self.world.faults.counts["too old"] += 1
        host.cluster_version = self.newest
        return True

    def changed(self, entry: Entry, members: Iterable[int]) -> None:
        """Check that all members support a new cluster version, because others are refused."""
        context = decode_conf_change(entry.data).context
        version = decode_member(context)[2] if context else 0
        for host in map(self.world.hosts.__getitem__, members):
            if host.cluster_version < version and not host.went_back:
                self.world.properties.violated(
                    f"the cluster version becomes {version}, "
                    f"and member {host.id} does not support it"
                )

    def end(self) -> None:
        """Upgrade whoever is left."""
        for host in self.world.hosts.values():
            if host.cluster_version < self.newest:
                self._change(host, self.newest, "upgraded")

    def unrest(self, leader: Any) -> str | None:
        """Say if the cluster has not come to the version that all nodes support."""
        version = leader.directory.state.cluster_version
        return None if version == self.newest else f"the cluster version is still {version}"
