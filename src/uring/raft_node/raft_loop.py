"""The loop that drives the Raft core: it proposes, sends, writes, applies and replies.

One run of the loop is called a turn.  A turn normally starts after the Raft core has received all
messages and commands of a reactor iteration, so it can batch the resulting work.  Its steps are:

1. Propose the queued commands.
2. Send the Raft core's messages, so that the followers write to their disks while this node writes
   to its own.  Votes and acknowledgements are not among them: they promise that something is on
   disk, so they are sent when the write has finished.
3. Hand the new entries to the disk thread.  This precedes applying, which can take long, because
   other nodes are waiting for the write.
4. Apply committed entries in one transaction, and reply to their clients.

A nearly idle leader makes one exception (``_replies_first``): it tells the followers of a commit
after step 4 instead of in step 2.  The entry is already safe on a majority, so sending first would
only add a system call for each follower to the client's latency.
"""

from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import Any

from attrs import define, field
from twisted.internet.interfaces import IDelayedCall

from uring.raft_node.components import Components
from uring.raft_node.context import Context
from uring.raft_node.raft.messages import AppendResponse, InstallSnapshot, Message, VoteResponse
from uring.raft_node.raft.ready import Ready, StorageAppend
from uring.raft_node.raft.types import Entry, EntryKind, HardState
from uring.raft_node.requests.command_batches import SINGLE_COMMANDS
from uring.raft_node.store.journal import JournalFull

LOG_FAILED = "the log could not be written"

TURN_SECONDS = 0.02
"""How long one run of the loop may take before it yields to the reactor, in seconds."""
WAIT_SECONDS = 0.002
"""The longest time for which an idle node blocks the reactor on a disk write, in seconds.

Blocking lowers latency: it releases the GIL, so the disk thread starts immediately, and the result
arrives one reactor iteration earlier.  The node does not block if the previous write took longer
than this limit.
"""
_ENTRIES = attrgetter("entries")


@define(eq=False)
class RaftLoop:
    components: Components
    context: Context
    _call: IDelayedCall | None = field(default=None, init=False)
    _appends: list[StorageAppend] = field(factory=list, init=False)
    _unwritten_commit: HardState | None = field(default=None, init=False)
    """A hard state that has not been written yet.  Only its commit index is new, so it can wait for
    the next write of log entries."""
    _is_writing: bool = field(default=False, init=False)
    _notices: list[Message] = field(factory=list, init=False)
    """Commit notices for the followers, held back until the client has received its reply."""

    # -- turns -----------------------------------------------------------------------------------

    def schedule(self) -> None:
        """Schedule a run of the loop for the end of this reactor iteration."""
        context = self.context
        if self._call is None and context.runner.is_running:
            self._call = context.clock.callLater(0, context.runner.guard, self.run)

    def stop(self) -> None:
        if self._call is not None and self._call.active():
            self._call.cancel()
        self._call = None

    def run(self) -> None:
        context = self.context
        runner = self.context.runner
        if not runner.is_running:
            return
        call, self._call = self._call, None
        if call is not None and call.active():
            call.cancel()
        more = True
        began = context.clock.seconds()
        while more and runner.is_running:
            # While the leader's disk is writing, let new commands accumulate, and propose them
            # together later.  Fewer batches are cheaper, as each needs a round trip to every
            # follower.
            if not (self._is_writing and context.raft.is_leader):
                self.components.proposer.propose_new()
            self.components.renewals.send_if_due()
            self._request_read_index()
            self._take_ready()
            more = self._write()
            if self.components.applier.waiting and runner.is_running:
                more = self._apply() or more
            if self._notices:
                self._send_notices()
            more = more and self._has_work()
            if self.components.applier.can_apply or (
                more and context.clock.seconds() - began > TURN_SECONDS
            ):
                # Yield to the reactor while there is a backlog, such as a long log after a restart.
                self.schedule()
                break
        applied = context.directory.state.applied_index
        if (
            runner.is_running
            and not context.installing
            # A node counts as up to date once it has answered a read.
            and not self.components.cluster_version.is_below_floor
            and (reads := self.components.reads.ready(applied))
        ):
            self.components.queries.run_all(reads)

    def run_soon(self) -> None:
        """Run the loop immediately if the node is nearly idle, and otherwise schedule it.

        A busy node waits, because it will probably receive more requests in this reactor iteration
        and can process them as one batch.
        """
        if self._call is None and self._is_nearly_idle():
            self.run()
        else:
            self.schedule()

    def _is_nearly_idle(self) -> bool:
        commands = self.components.command_batches.waiting
        reads = self.components.reads.waiting
        return commands <= SINGLE_COMMANDS if not reads else commands + reads == 1

    def _has_work(self) -> bool:
        components = self.components
        if self._appends or components.command_batches.has_queued or components.reads.waiting:
            return True
        return self.context.raft.has_ready() or not self._is_only_commit(self._unwritten_commit)

    def _take_ready(self) -> None:
        raft = self.context.raft
        while raft.has_ready():
            ready = raft.ready()
            if ready.soft_state is not None:
                self.context.update_role()
            if self._replies_first(ready):
                self._notices += ready.messages
            else:
                self._send(ready.messages)
            for state in ready.read_states:
                self.components.reads.confirm(state.context, state.index)
                # Reads that arrived while this read index was in flight need a new one.
                self._request_read_index()
            if ready.append is not None:
                self._appends.append(ready.append)
                if ready.append.hard_state is not None and raft.is_leader:
                    self.components.outgoing.committed(raft.lacking(raft.commit))
            if ready.apply is not None:
                self.components.applier.waiting.append(ready.apply)

    def _replies_first(self, ready: Ready) -> bool:
        """Return whether to reply to the client before telling the followers about a commit.

        A leader does so if ``ready`` commits a single entry and appends none, and at most
        ``SINGLE_COMMANDS`` commands of its clients are waiting.
        """
        return (
            ready.apply is not None
            and len(ready.apply.entries) == 1
            and ready.apply.entries[0].kind is EntryKind.NORMAL
            and not (ready.append is not None and ready.append.entries)
            and 0 < self.components.command_batches.waiting <= SINGLE_COMMANDS
            and self.context.raft.is_leader
            and InstallSnapshot not in map(type, ready.messages)
        )

    def _send_notices(self) -> None:
        notices, self._notices = self._notices, []
        self.components.outgoing.send(notices)

    def announce_commit(self) -> None:
        """Send the commit index to the followers immediately, by flushing all delayed messages."""
        self._send_notices()
        self.components.outgoing.flush()

    def _request_read_index(self) -> None:
        if self.components.reads.is_index_needed and self.context.raft.leader_id:
            read_context = self.components.reads.next_context(self.context.clock.seconds())
            if read_context is not None:
                self.context.raft.read_index(read_context)

    def _apply(self) -> bool:
        """Apply the next slice of committed entries, and return whether any were applied."""
        applier = self.components.applier
        if applier.waiting and self.context.raft.installing_snapshot:
            applier.drop_outdated()
        if not applier.can_apply:
            return False
        outcomes = applier.apply_next()
        self.components.on_applied(outcomes)
        return bool(outcomes.entries)

    def _send(self, messages: Iterable[Message]) -> None:
        if not messages:
            return
        others: list[Message] = []
        for message in messages:
            if type(message) is InstallSnapshot:
                self.components.transfers.send(message)
            else:
                others.append(message)
        self.components.outgoing.send(others)

    def _deliver(self, responses: Iterable[Any], done: Callable[[], None] = lambda: None) -> None:
        """Deliver the Raft responses that were waiting for a disk write.

        Responses to other nodes are sent first, to keep their latency low.  Then ``done`` is
        called, which makes the written entries readable.  Finally, the responses addressed to this
        node are passed to its Raft core.
        """
        outgoing: list[Message] = []
        local = []
        own = self.context.id
        for message in responses:
            if message.to == own:
                local.append(message)
            else:
                if outgoing and _includes(message, outgoing[-1]):
                    outgoing.pop()
                outgoing.append(message)
        self._send(outgoing)
        done()
        for message in local:
            self.context.raft.step(message)

    # -- the log ---------------------------------------------------------------------------------

    def _write(self) -> bool:
        """Hand all appended entries to the disk thread, to be written and synced as one batch.

        Return True if the write has already finished, or was not needed, and its responses were
        delivered to the Raft core.  The caller must then check for new work.
        """
        if self._is_writing or not (
            self._appends or not self._is_only_commit(self._unwritten_commit)
        ):
            return False
        if self._appends and self._appends[0].snapshot is not None:
            self.components.applier.drop_outdated()
            self._install(self._appends.pop(0))
            return False
        if any(map(_ENTRIES, self._appends)) and self._is_throttled():
            return False
        hard_state, self._unwritten_commit = self._unwritten_commit, None
        entries: list[Entry] = []
        responses: list[Any] = []
        while self._appends and self._appends[0].snapshot is None:
            append = self._appends.pop(0)
            hard_state = append.hard_state or hard_state
            responses.extend(append.responses)
            if append.entries:
                _overwrite(entries, append.entries)
        if not entries and self._is_only_commit(hard_state):
            self._unwritten_commit = hard_state
            self._deliver(responses)
            return bool(responses)
        self._write_batch(hard_state, entries, responses)
        return not self._is_writing

    def _write_batch(
        self, hard_state: HardState | None, entries: list[Entry], responses: list[Any]
    ) -> None:
        context = self.context
        disk = self.context.disk
        try:
            batch = context.directory.log.prepare(hard_state, entries)
        except JournalFull:
            self._wait_for_flush(hard_state, entries, responses)
            return
        self._is_writing = True

        def written() -> None:
            self._is_writing = False
            self._deliver(responses, batch.done)
            measures = context.measures
            measures.log_write.observe(disk.last_duration)
            measures.recent_log_writes.observe(disk.last_duration, context.clock.seconds())
            measures.batch_entries.observe(len(entries))
            if not is_awaited:
                self.run()

        is_awaited = self._can_block()
        context.runner.run_in_thread(disk, batch, LOG_FAILED, written)
        if is_awaited:
            disk.wait(WAIT_SECONDS)
            is_awaited = False

    def _is_throttled(self) -> bool:
        """Return whether the queued entries must wait because the database is behind.

        Elections and membership changes are never throttled.
        """
        appends = self._appends
        self.components.compaction.flush_if_nearly_full()
        if not self.components.compaction.is_throttled():
            return False
        hard_states = [self._unwritten_commit, *[append.hard_state for append in appends]]
        has_vote = VoteResponse in [type(each) for append in appends for each in append.responses]
        kinds = {entry.kind for append in appends for entry in append.entries if entry.data}
        is_urgent = has_vote or not all(map(self._is_only_commit, hard_states))
        return kinds == {EntryKind.NORMAL} and not is_urgent

    def _can_block(self) -> bool:
        """Return whether the reactor can block on the disk write without delaying any client."""
        components = self.components
        allowed = (
            SINGLE_COMMANDS if self.context.raft.is_leader and not components.applier.waiting else 0
        )
        is_fast = self.context.disk.last_duration < WAIT_SECONDS
        return (
            is_fast
            and components.command_batches.waiting <= allowed
            and not components.reads.waiting
        )

    def _wait_for_flush(
        self, hard_state: HardState | None, entries: list[Entry], responses: list[Any]
    ) -> None:
        """Flush the database to free journal space, then retry the log write.

        Other log writes wait until the flush has finished.
        """
        append = StorageAppend(
            hard_state=hard_state,
            entries=tuple(entries),
            snapshot=None,
            responses=tuple(responses),
        )
        self._appends.insert(0, append)
        self.context.measures.journal_waits += 1
        self._is_writing = True

        def flushed() -> None:
            self._is_writing = False
            self.schedule()

        self.components.compaction.flush(flushed)

    def _is_only_commit(self, hard_state: HardState | None) -> bool:
        """Return whether ``hard_state`` changes at most the commit index, so its write can wait.

        Losing a commit index in a crash is normally safe, because the node learns it again from the
        leader, or by becoming the leader.  Until then, its state is merely older.

        The exception is a commit index that covers a membership change, for which this returns
        False.  A removed member's disk may be wiped, and a restarted node that has forgotten the
        removal would wait for that member's vote forever.
        """
        saved = self.context.directory.log.hard_state
        if hard_state is None:
            return True
        if (hard_state.term, hard_state.vote) != (saved.term, saved.vote):
            return False
        return not saved.commit < self.context.conf_index <= hard_state.commit

    def _install(self, append: StorageAppend) -> None:
        """Replace the state and the log with the received snapshot, then write later entries."""
        assert append.snapshot is not None
        context = self.context
        meta = append.snapshot.meta
        job = self.components.transfers.install(meta)
        # Discard the unwritten commit index, because it refers to the log that is being replaced.
        self._unwritten_commit = None
        self._is_writing = True
        context.installing = True

        def state_replaced() -> None:
            job.done()
            self.components.on_state_replaced()
            batch = context.directory.log.prepare(append.hard_state, append.entries)

            def written() -> None:
                batch.done()
                self._is_writing = False
                context.installing = False
                # Request the read index again, because the leader's reply may have been dropped.
                # The Raft core drops replies from unknown members, and may have learned of the
                # leader only from this snapshot.
                self.components.reads.ask_again()
                self.components.transfers.installed()
                self.components.on_installed()
                context.log.info("snapshot installed up to index {index}", index=meta.index)
                self._deliver(append.responses)
                self.schedule()

            context.runner.run_in_thread(context.disk, batch, LOG_FAILED, written)

        context.runner.run_in_thread(
            context.disk, job, "a snapshot could not be installed", state_replaced
        )


def _includes(newer: Any, older: Any) -> bool:
    """Return whether ``newer`` is an acknowledgement of entries that makes ``older`` redundant."""
    if type(newer) is not AppendResponse or type(older) is not AppendResponse:
        return False
    is_same = (newer.to, newer.term) == (older.to, older.term)
    return is_same and not (newer.reject or older.reject) and newer.index >= older.index


def _overwrite(entries: list[Entry], newer: Sequence[Entry]) -> None:
    """Append ``newer`` to ``entries``, first truncating any entries that it overlaps."""
    if entries and newer[0].index <= entries[-1].index:
        keep = newer[0].index - entries[0].index
        del entries[max(0, keep) :]
    entries.extend(newer)
