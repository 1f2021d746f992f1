"""The node service, which creates a node's components and starts and stops them in order."""

import os
import random
import shutil
import socket
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from attrs import evolve
from twisted.internet import defer
from twisted.internet.defer import DeferredList

import uring
from uring.core.auth.tokens import INITIAL, Token
from uring.core.mring.takeover import CHECK_SECONDS, TakeOver
from uring.core.named_rings import problem_log
from uring.core.partitions.keeper import Keeper
from uring.raft_node.backup.directory import Archive
from uring.raft_node.backup.hung_disk import responsive
from uring.raft_node.backup.note import NOTE, BackupNote
from uring.raft_node.backup.schedule import PeriodicBackups
from uring.raft_node.context import Context
from uring.raft_node.members.bootstrap import Bootstrap, found_cluster
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.members.succession import marked
from uring.raft_node.monitoring.disk_probe import DiskProbe
from uring.raft_node.monitoring.store_facts import StoreFacts
from uring.raft_node.node import Node
from uring.raft_node.peers.address import client_endpoint, client_url
from uring.raft_node.peers.hello import NEWEST, OLDEST, Hello, HelloRefused
from uring.raft_node.peers.mesh import Mesh
from uring.raft_node.raft.rawnode import RawNode
from uring.raft_node.raft.settings import RaftSettings
from uring.raft_node.requests.queries import TURN_SECONDS
from uring.raft_node.settings import NodeSettings
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.disk_thread import DiskThread
from uring.raft_node.store.file_permissions import is_exposed
from uring.request_handlers.timers import charts as timer_charts
from uring.server import initial_cluster
from uring.server.api_service import ApiService
from uring.server.cluster_options import initial_members, token_digest
from uring.server.options import Settings
from uring.server.recovery import admin_token, replaced_files
from uring.server.recovery.empty_start import look_for_objection
from uring.server.recovery.new_cluster import first_revision
from uring.server.start_command import shown
from uring.server.startup_checks import open_data
from uring.utils.system.working_directory import anchored, spelled

HAND_OVER_SECONDS = 1.0
ARCHIVE_STOP_SECONDS = 0.5
"""How long shutdown waits for the backup thread, whose disk may hang.  The whole shutdown must fit
in :data:`uring.server.process.STOP_SECONDS`."""


class NodeService(ApiService):
    """A node.  :class:`uring.server.process.NodeProcess` adds the process-wide behavior."""

    def __init__(self, settings: Settings, reactor: Any) -> None:
        super().__init__(settings, reactor)
        self._random = random.Random(os.urandom(16))
        self._bootstrap: Bootstrap | None = None
        self._has_objected = False
        self.data_alias: Path | None = None
        """The data directory as the user has named it, if the settings have its real path."""

    # -- starting --------------------------------------------------------------------------------

    def startService(self) -> None:
        super().startService()
        self.log.info(
            "node {id} of cluster {cluster} serves at {address}",
            id=self.settings.node_id,
            cluster=self._directory.identity.cluster_id.hex() or "(none yet)",
            address=self._address,
        )

    def _open(self) -> None:
        """Load the certificates and open the data directory."""
        super()._open()
        given = self.settings
        self.settings = evolve(
            given,
            data_dir=anchored(given.data_dir),
            backup_dir=given.backup_dir and anchored(given.backup_dir),
        )
        self._directory = open_data(self.settings)
        alias = self.data_alias or Path(spelled(given.data_dir))
        self._files = replaced_files.FileWatch(self._directory, alias, self.settings.backup_dir)
        self._add(stop=self._close_directory)
        if self._directory.log.last_index() and not self._directory.identity.cluster_id:
            # A log without a cluster ID means that the process died while bootstrapping a cluster.
            # Finish the bootstrap.
            found_cluster(self._directory, self._address, marked(os.urandom(16)))
        is_empty = not self._directory.identity.cluster_id
        self._objection = look_for_objection(self.settings) if is_empty else lambda: ""

    def _create(self) -> None:
        """Create the components and add them in startup order."""
        settings = self.settings
        directory = self._directory
        reactor = self.reactor
        threads = {
            name: DiskThread(reactor, f"uring-{name}", reactor.seconds)
            for name in ("log", "writer", "background", "reader", "scanner", "planner", "probe")
        }
        threads["reporter"] = DiskThread(reactor, "uring-reporter", reactor.seconds, TURN_SECONDS)
        archive = DiskThread(reactor, "uring-archive", reactor.seconds)
        self._add(stop=partial(self._stop_archive, archive))
        mesh = self._create_mesh()
        node = self._create_node(mesh, threads)
        site = self._create_site(node.engine)
        self._add(stop=lambda: DeferredList([thread.stop() for thread in threads.values()]))
        self._add(mesh.start, mesh.stop)
        self._add(stop=partial(self._close_site, site))
        self._add(partial(self._listen, site, mesh.factory), self._stop_listening)
        self._add(node.start, partial(self._stop_node, node))
        self._add_timer(replaced_files.CHECK_SECONDS, self._check_files, now=False)
        keeper = Keeper(node.engine, reactor, lambda: node.raft.is_leader)
        self._add(keeper.start, keeper.stop)
        take_over = TakeOver(node.engine, lambda: node.raft.is_leader)
        self._add_timer(CHECK_SECONDS, take_over.check)
        ring_problems = problem_log.ProblemLog(node.engine, lambda: node.raft.is_leader)
        self._add_timer(problem_log.CHECK_SECONDS, ring_problems.check, now=False)
        charts = timer_charts.ChartSteps(node.engine, reactor)
        self._add(stop=charts.stop)
        self._add_timer(timer_charts.TICK_SECONDS, charts.tick)
        if settings.etcd is not None:
            # Imported here, so that a node without this port starts faster.
            from uring.server.api.etcd.server import Publication

            url = client_url(settings.etcd, self._address, settings.etcd in self.security.https)
            publication = Publication(node.engine, settings.node_id, url)
            self._add(publication.start, publication.stop)
        self._create_formation(node, mesh)
        if settings.backup_dir is not None:
            backups = self._create_backups(Path(settings.backup_dir), node, archive)
            self._add(backups.start, backups.stop)
        token = admin_token.read(directory.path)
        if token is not None:
            path = directory.path / admin_token.FILE
            self._add(admin_token.TokenRecovery(node.engine, reactor, path, token).start)
        if settings.ring_size is not None:
            self._add(partial(self._create_ring, node.engine, settings.ring_size))

    def _create_formation(self, node: Node, mesh: Mesh) -> None:
        """Create the components that bootstrap a cluster and add its first token and members."""
        settings = self.settings
        if settings.initial_token is not None:
            token = Token(*token_digest(settings.initial_token), "admin", name=INITIAL)
            first = initial_cluster.InitialToken(node, token)
            self._add_timer(initial_cluster.CHECK_SECONDS, first.check)
        members = initial_members(settings.initial_cluster) if settings.initial_cluster else {}
        if members:
            adding = initial_cluster.InitialMembers(node, frozenset(members))
            self._add_timer(initial_cluster.CHECK_SECONDS, adding.check)
        is_founder = settings.bootstrap or settings.node_id == min(members, default=0)
        if members and not is_founder:
            explain = partial(initial_cluster.explain_waiting, node, members)
            self._add_timer(initial_cluster.CHECK_SECONDS, explain)
        if is_founder and not self._directory.identity.cluster_id:
            bootstrap = self._bootstrap = Bootstrap(
                node.context,
                node.admission,
                node.founded,
                settings.peers,
                self._create_core,
                waits_for_all=settings.initial_wait_for_all,
                peers_option="--initial-cluster" if members else "--peer",
                first_revision=self._first_revision,
                objection=self._objection,
            )
            founder = initial_cluster.Founder(bootstrap, len(members)) if members else bootstrap
            mesh.on_answer = founder.answered
            self._add(stop=bootstrap.stop)

    def _first_revision(self) -> int:
        return first_revision(1, time.time()) if self.settings.initial_from_clock else 0

    def _check_peer(self, hello: Hello) -> HelloRefused | None:
        # The founder may keep no backups itself.  It waits for as long as a peer refuses it.
        is_empty = not self._directory.identity.cluster_id
        if hello.bootstraps and is_empty and (objection := self._objection()):
            if not self._has_objected:
                self._has_objected = True
                self.log.warn("{objection}", objection=objection)
            return HelloRefused(
                "objection",
                f"node {self.settings.node_id} refuses to form an empty cluster; its log says why, "
                'and whether to run "uring restore"',
            )
        return (self._bootstrap or self.node.admission).check(hello)

    def _create_mesh(self) -> Mesh:
        mesh = Mesh(
            clock=self.reactor,
            me=self._hello,
            check=self._check_peer,
            connect=partial(client_endpoint, self.reactor),
            random=self._random,
            tls=self.security.peer_tls,
            secret=self.security.secret,
            limits=self.settings.limits.peers,
        )
        initial = self.settings.initial_cluster
        ids = (
            {each: node_id for node_id, each in initial_members(initial).items()} if initial else {}
        )
        for address in self.settings.peers:
            mesh.add_seed(address, ids.get(address, 0))
        return mesh

    def _hello(self) -> Hello:
        identity = self._directory.identity
        return Hello(
            version=OLDEST,
            newest=NEWEST,
            cluster_version=VERSION,
            cluster_id=identity.cluster_id,
            node_id=identity.node_id,
            instance_id=identity.instance_id,
            address=self._address,
            applied=self._directory.state.applied_index,
            bootstraps=self._bootstrap is not None and self._bootstrap.is_waiting,
        )

    def _create_core(self) -> RawNode:
        """Create a Raft core from the data directory."""
        settings = raft_settings(self.settings, self._directory)
        return RawNode(settings, self._directory.log, self._random)

    def _create_node(self, mesh: Mesh, threads: dict[str, DiskThread]) -> Node:
        directory = self._directory
        self._store_facts = StoreFacts(directory.state.database)
        context = Context(
            settings=node_settings(self.settings, self._address, directory.path),
            clock=self.reactor,
            raft=self._create_core(),
            directory=directory,
            disk=threads["log"],
            writer=threads["writer"],
            background=threads["background"],
            reader=threads["reader"],
            scanner=threads["scanner"],
            reporter=threads["reporter"],
            planner=threads["planner"],
            mesh=mesh,
            fail_stop=self.fail_stop,
            chance=self._random.random,
            facts=self._process_facts,
        )
        node = self.node = Node(
            context,
            warnings=self._warnings.shown,
            probe=DiskProbe(directory.path, threads["probe"].submit, self.reactor.seconds),
        )
        mesh.on_messages = node.peers.receive
        mesh.on_hello = node.admission.on_hello
        mesh.on_up = node.peers.on_up
        mesh.on_down = node.peers.on_down
        mesh.on_refused = node.leadership.on_refused
        mesh.on_replaced = node.availability.on_removed
        context.runner.on_diverged = partial(self._withdraw, node, mesh)
        self.security.warn_of_tokens(self.settings, context.access)
        return node

    def _withdraw(self, node: Node, mesh: Mesh, evidence: str) -> None:
        """Disconnect from the cluster because this node's log has diverged.

        This node may be running on a copy of another node's data directory.  If it stayed
        connected, its connections would keep replacing those of the original node.
        """
        node.withdraw(evidence)
        mesh.stop()

    def _check_files(self) -> None:
        if reason := self._files.check():
            self.node.context.runner.stop(reason)

    def release_caches(self) -> None:
        self.node.release_caches()

    def _process_facts(self) -> dict[str, float]:
        """Return the disk's size and free space in bytes, the uptime, and the wall clock time.

        ``data_exposed`` reports whether other users can access the data directory, and
        ``tokens_bypassed`` whether they can pose as a node, for which they need no token.
        """
        try:
            disk = shutil.disk_usage(self._directory.log.journal.file.fileno())
        except OSError as error:
            raise self._directory.state.health.fail(error) from error
        uptime = self.reactor.seconds() - self._started_at
        needs_token = self.node.context.access.required
        return {
            "disk_free": disk.free,
            "disk_total": disk.total,
            "data_exposed": is_exposed(self._directory.path),
            "tokens_bypassed": needs_token and not self.security.authenticates_peers,
            "uptime": uptime,
            "wall_time": time.time(),
            **self._store_facts.get(uptime),
        }

    def _create_backups(self, path: Path, node: Node, thread: DiskThread) -> PeriodicBackups:
        settings = self.settings
        directory = self._directory
        instance = directory.identity.instance_id.hex()
        note = BackupNote(directory.path / NOTE, instance, directory.log.last_index())
        self._add(stop=note.close)

        def archive(cluster: str) -> Archive:
            reserve = settings.disk_reserve_mb << 20
            return Archive(path, cluster, settings.node_id, settings.backup_keep, reserve, note)

        return PeriodicBackups(
            node.context,
            node.engine.begin_backup,
            archive,
            thread,
            float(settings.backup_interval_s),
            partial(responsive, path),
        )

    # -- stopping --------------------------------------------------------------------------------

    def _close_directory(self) -> None:
        # A deployment may restart the node less than a second after it has replaced the files.
        if reason := self._files.check():
            self.log.critical("{reason}", reason=reason)
        self._directory.close()

    async def _stop_archive(self, thread: DiskThread) -> None:
        with suppress(defer.TimeoutError):
            await thread.stop().addTimeout(ARCHIVE_STOP_SECONDS, self.reactor)

    async def _stop_node(self, node: Node) -> None:
        """Hand over leadership, wait briefly for in-flight commands, and then stop the node.

        Any requests that are still pending fail.
        """
        handing_over = node.hand_over()
        handing_over.addTimeout(HAND_OVER_SECONDS, self.reactor).addErrback(lambda failure: None)
        await handing_over
        node.stop()


# -- the settings of the node and of its Raft core, derived from the options -----------------------

APPLY_BYTES = 256 * 1024
"""The maximum size of the log entries that are read and applied in one batch."""
APPEND_BYTES = 512 * 1024
INFLIGHT_BYTES = 2 << 20
"""APPEND_BYTES limits the size of the log entries in one message to a follower.  INFLIGHT_BYTES
limits their total size in all unacknowledged messages.  Both are small because processing entries
blocks the reactor: 16 MB took 130 ms on a leader and 450 ms on a follower."""
TICK_SECONDS_MAX = 0.05
"""The target length of a Raft tick.  Election timeouts are a random number of ticks, so shorter
ticks make it less likely that two nodes time out together and split the vote."""


def tick_seconds(settings: Settings) -> float:
    """Return the length of a Raft tick, chosen to divide the heartbeat interval evenly."""
    heartbeat = settings.heartbeat_ms / 1000
    return heartbeat / max(1, round(heartbeat / TICK_SECONDS_MAX))


def raft_settings(settings: Settings, directory: DataDirectory) -> RaftSettings:
    """Return the Raft core's settings, with durations converted to ticks."""
    tick = tick_seconds(settings)
    return RaftSettings(
        node_id=settings.node_id,
        election_ticks=max(3, round(settings.election_ms / 1000 / tick)),
        heartbeat_ticks=max(1, round(settings.heartbeat_ms / 1000 / tick)),
        step_down_on_removal=True,
        max_append_bytes=APPEND_BYTES,
        max_inflight_bytes=INFLIGHT_BYTES,
        max_committed_bytes_per_ready=APPLY_BYTES,
        # Keep this limit well below the journal's size, because all uncommitted entries may have to
        # be written to the journal in one batch.
        max_uncommitted_bytes=directory.log.journal.file.size // 4,
        applied=directory.state.applied_index,
    )


def node_settings(settings: Settings, address: str, data_dir: Path) -> NodeSettings:
    """Return the node's settings.  ``address`` is where other nodes reach it."""
    return NodeSettings(
        node_id=settings.node_id,
        address=address,
        version=uring.__version__,
        cluster_version=VERSION,
        cluster_name=settings.cluster_name,
        tick=tick_seconds(settings),
        election=settings.election_ms / 1000,
        request_timeout=settings.request_timeout_ms / 1000,
        log_entries_max=settings.snapshot_entries,
        log_bytes_max=settings.snapshot_bytes or 1 << 50,
        trailing_entries=settings.trailing_entries,
        waiting_commands=settings.limits.node.waiting_commands,
        waiting_bytes=settings.limits.node.waiting_bytes,
        disk_reserve=settings.disk_reserve_mb << 20,
        quota=settings.quota_mb << 20,
        history_entries=settings.history_entries,
        history_bytes=settings.history_bytes,
        history_seconds=settings.history_age_s,
        client_compacts=settings.client_compacts,
        host=socket.gethostname(),
        data_dir=shown(str(data_dir.absolute())),
        command=settings.command,
    )
