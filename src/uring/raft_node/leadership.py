"""Reacts to role and leader changes, to a crashed leader, and to a stalled disk."""

from attrs import define, field
from twisted.internet.interfaces import IDelayedCall

from uring.errors import stops_node_on_error
from uring.raft_node.components import Components
from uring.raft_node.context import Context
from uring.raft_node.raft.types import Role


@define(eq=False)
class Leadership:
    components: Components
    context: Context
    _leader: int = field(default=0, init=False)
    _role: str = field(default="Follower", init=False)
    _lost_leader: int = field(default=0, init=False)
    """The ID of the previous leader if its process has exited and no successor is known, or 0."""
    _lost_term: int = field(default=0, init=False)
    """The term in which ``_lost_leader`` was the leader."""
    _campaign: IDelayedCall | None = field(default=None, init=False)

    def update(self) -> None:
        context = self.context
        raft = self.context.raft
        role = self.components.availability.role()
        leader = raft.leader_id
        now = context.clock.seconds()
        if role != self._role:
            context.log.info(
                "{before} -> {after} in term {term}", before=self._role, after=role, term=raft.term
            )
            self.components.hub.publish_local(
                {"StateChange": {"node": context.id, "prev_state": self._role, "next_state": role}}
            )
            self._role = role
            self.components.timeline.role(now, context.id, role, raft.term)
        if leader != self._leader:
            self._leader = leader
            context.measures.leader_changes += 1
            self._lost_leader = 0 if leader else self._lost_leader
            self.components.timeline.leader(now, leader, raft.term)
            context.log.info("the leader is {leader}", leader=leader or "unknown")
            self.components.renewals.propose_all()
            if leader:
                self.components.reads.ask_again()
                self.components.membership.leader_changed()
        self.components.availability.leader_changed()

    @stops_node_on_error
    def on_refused(self, peer: int) -> None:
        """Start an early election if the leader's address refuses connections.

        A refused connection means that the leader's process has exited, so there is no need to wait
        for the election timeout.  A short random delay keeps the nodes from campaigning
        simultaneously.  If the leader is alive and only this node cannot connect, the other nodes
        reject the pre-vote (thesis 9.6).

        This method runs after every refused connection attempt, so a failed campaign is retried
        after the next attempt.
        """
        context = self.context
        if not context.runner.is_running or not context.settings.lost_leader:
            return
        if peer == context.raft.leader_id:
            context.log.info("the process of leader {leader} has exited", leader=peer)
            self._lost_leader = peer
            self._lost_term = context.raft.term
            context.raft.forget_leader()
            context.schedule_turn()
        if peer == self._lost_leader and self._campaign is None:
            delay = context.settings.lost_leader * (0.25 + context.chance())
            self._campaign = context.clock.callLater(
                delay, context.runner.guard, self._replace_leader
            )

    def _replace_leader(self) -> None:
        self._campaign = None
        raft = self.context.raft
        if raft.role is Role.FOLLOWER and raft.term > self._lost_term:
            # The term has risen, so another node has won a pre-vote and may be about to win the
            # election.  Campaigning now would depose that node, so wait for the election timeout.
            return
        if not raft.leader_id and self._lost_leader and "disk" not in self.context.faults:
            raft.campaign()
            self.context.schedule_turn()

    def is_disk_stalled(self, now: float) -> bool:
        """Return whether a disk write has been blocked for more than an election timeout.

        If so, record the fault, and step down if this node is the leader.  Without a working disk,
        a leader cannot commit and a follower cannot vote.
        """
        context = self.context
        faults = self.context.faults
        since = context.disk.busy_since()
        if since is None or now - since <= context.settings.election:
            if faults.pop("disk", None):
                context.log.warn("the disk is responding again")
            return False
        if "disk" not in faults:
            faults["disk"] = "a write to the disk has not finished within an election timeout"
            context.log.error("disk stalled: {reason}", reason=faults["disk"])
        if context.raft.is_leader:
            context.raft.step_down()
            context.log.error("gave up leadership: the disk is not responding")
        return True

    def stop(self) -> None:
        if self._campaign is not None and self._campaign.active():
            self._campaign.cancel()
        self._campaign = None
