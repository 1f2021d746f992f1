"""Checks the ports, files and disk of a node on this machine, whether or not it is running."""

import errno
import os
import shlex
import shutil
import socket
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median

from attrs import define, evolve
from twisted.python.usage import UsageError

from uring.cli.local_cluster.cluster import PortTaken, require_free
from uring.cli.node_probe import is_address
from uring.core.diagnosis.cluster_view import (
    Cluster,
    ClusterView,
    MemberView,
    Outcome,
    plain,
)
from uring.core.diagnosis.disks import MIB, SLOW_MS, disk_full, is_nearly_full
from uring.core.diagnosis.findings import (
    Finding,
    Kind,
    data_exposed,
    port_taken,
    replace_member,
    start_again,
)
from uring.core.diagnosis.processes import Process, find_listener, lock_holder
from uring.raft_node.monitoring.disk_probe import measure
from uring.raft_node.peers.address import advertised, format_address, listening
from uring.raft_node.store.directory import LOCK, has_data
from uring.raft_node.store.failures import DirectoryError, DirectoryOutdated, StoreFailed
from uring.raft_node.store.file_permissions import is_exposed
from uring.server.options import Options, Settings
from uring.server.recovery.data_replacement import BEHIND
from uring.server.recovery.later_backups import require_no_later_backup, was_refused
from uring.server.recovery.recover import opened
from uring.server.recovery.replaced_files import require_original
from uring.server.security import secure
from uring.server.start_command import twist_uring
from uring.server.startup_checks import conversion_problem
from uring.utils.inputs.addresses import SECURE
from uring.utils.system.file_checks import exists

INODES_MIN = 100


def parse_command(words: Sequence[str]) -> Settings:
    """Parse a node's command line, which may start with "twistd -n uring", into its settings.

    Raises ValueError if the options are invalid.
    """
    given = list(words)
    if "uring" in given:
        given = given[given.index("uring") + 1 :]
    options = Options()
    try:
        options.parseOptions(given)
    except UsageError as problem:
        raise ValueError(str(problem)) from None
    command = f"{twist_uring()} {shlex.join(options.words)}"
    return evolve(options.settings, command=command)


def endpoints(settings: Settings) -> list[str]:
    """Return the client endpoints of the node and its peers."""
    found = []
    scheme = ""
    for endpoint in filter(None, (settings.endpoint, settings.http)):
        where = listening(endpoint)
        if where is not None:
            scheme = SECURE if endpoint.startswith("ssl:") else ""
            found.append(scheme + format_address(*where))
    return found + [scheme + peer for peer in settings.peers if is_address(peer)]


@define
class LocalNode:
    settings: Settings

    @property
    def path(self) -> Path:
        return Path(self.settings.data_dir).absolute()

    @property
    def endpoints(self) -> list[str]:
        return endpoints(self.settings)

    @property
    def address(self) -> str:
        """The node's address, without "https://"."""
        return plain(next(iter(self.endpoints), self.settings.endpoint))

    @property
    def name(self) -> str:
        """The node's name, in the same format as in the findings about the cluster."""
        return f"node {self.settings.node_id} ({self.address})"

    @property
    def process(self) -> Process | None:
        """The process that has the data directory open."""
        return lock_holder(self.path / LOCK)

    def examine(self, view: ClusterView, others: Sequence[Finding]) -> list[Finding]:
        """Check the local node, and merge its findings with the cluster's findings, ``others``.

        Blocks for up to a second.
        """
        if self._is_unreadable():
            text = f"this user cannot read its data directory {self.path}"
            advice = "run the doctor as root, or as the user that the node runs as"
            return [*others, Finding(Kind.DIRECTORY, self.name, text, next=[advice])]
        own = [
            *self._configuration(),
            *self._ports(view),
            *self._empty_directory(view),
            *self._old_format(),
            *self.refusals(),
            *self._disk(),
        ]
        unreachable = (Kind.UNREACHABLE, self.address)
        found = own + [each for each in others if (each.kind, each.subject) != unreachable]
        if has_data(self.path) and is_exposed(self.path):
            found.append(data_exposed(self.name, str(self.path), "this machine"))
        # The node counts as running if its process is visible or if it responds at its address.  A
        # process in a container may not be visible.
        there = view.at(self.address)
        runs = self.process is not None or (
            there is not None and there.answered and there.id == self.settings.node_id
        )
        if not runs and not any(each.kind == Kind.MEMBER_DOWN for each in found):
            found.append(self._not_running(can_start=not own))
        return found

    def _is_unreadable(self) -> bool:
        try:
            os.listdir(self.path)
            exists(self.path / LOCK)
        except OSError as error:
            return isinstance(error, PermissionError)
        return False

    def _not_running(self, can_start: bool) -> Finding:
        if not has_data(self.path):
            settings = self.settings
            start = settings.command
            place = shlex.quote(str(self.path))
            if not (settings.peers or settings.bootstrap or settings.initial_cluster):
                start += " --peer HOST:PORT"
            restore = ""
            # A node without peers may have been the only node, so suggest restoring a backup.
            if not settings.peers:
                restore = (
                    f"uring restore FILE --id {settings.node_id} --advertise "
                    f"{settings.advertise or self.address} --data-dir {place}  # if it was the "
                    "only node, and its data is lost"
                )
            return Finding(
                Kind.NOT_RUNNING,
                self.name,
                "it is not running, and its data directory has no data",
                next=(
                    f"findmnt -T {place}  # is its disk mounted?",
                    restore,
                    f"{start}  # only if it is new",
                ),
            )
        text = "no process has its data directory open"
        if can_start:
            text += ", and nothing here prevents it from starting"
        entry = {
            "host": "this machine, as the user that owns its data",
            "data_dir": str(self.path),
            "command": self.settings.command,
        }
        return Finding(Kind.NOT_RUNNING, self.name, text, next=[start_again(entry)])

    def _configuration(self) -> Iterator[Finding]:
        try:
            # secure() is called only to validate the TLS settings, so it needs no reactor.
            secure(self.settings, reactor=None)
            advertised(self.settings.advertise or self.settings.endpoint)
        except (ValueError, OSError) as problem:
            advice = f"{self.settings.command} --check-config"
            yield Finding(Kind.CONFIGURATION, self.name, str(problem), next=[advice])

    # -- ports -----------------------------------------------------------------------------------

    def _ports(self, view: ClusterView) -> Iterator[Finding]:
        for endpoint in self.settings.endpoints:
            where = listening(endpoint)
            if where is None:
                continue
            try:
                require_free(where[0], [where[1]])
            except PortTaken as taken:
                code = getattr(taken.__cause__, "errno", None)
                if code == errno.EADDRINUSE:
                    yield from self._port_taken(view, *where)
                    continue
                advice = "ip -brief address"
                if code == errno.EACCES:
                    advice = "sysctl net.ipv4.ip_unprivileged_port_start  # or a higher port"
                text = (
                    f"cannot listen on this address: {getattr(taken.__cause__, 'strerror', taken)}"
                )
                yield Finding(Kind.CONFIGURATION, format_address(*where), text, next=[advice])

    def _port_taken(self, view: ClusterView, host: str, port: int) -> Iterator[Finding]:
        """Report the process that is using a port, unless it is the node itself."""
        listener = find_listener(host, port)
        process = self.process
        address = format_address(host, port)
        there = view.at(address)
        detail = ""
        if there is not None and there.answered:
            detail = f"node {there.id} of cluster {there.cluster or '(none)'} answers"
        # The port is this node's own if the server on it responds with the node's ID.  Comparing
        # PIDs is not enough, because a proxy may own the port or the process may not be visible.
        is_own = detail and there is not None and there.id == self.settings.node_id
        if process is None or not (is_own or (listener and listener.pid == process.pid)):
            yield port_taken(address, listener, detail)

    # -- the directory ---------------------------------------------------------------------------

    def _empty_directory(self, view: ClusterView) -> Iterator[Finding]:
        """Report an empty data directory if the cluster expects this node to have data."""
        if has_data(self.path):
            return
        for cluster in view.named:
            member = cluster.members.get(self.settings.node_id)
            if (
                member is not None
                and member.instance
                and not member.is_alive
                and member.outcome != Outcome.SILENT
            ):
                yield self._lost_data(cluster, member)
                return

    def _old_format(self) -> Iterator[Finding]:
        """Report a format 1 data directory that the node would fail to convert on startup."""
        if self.process is None and (why := conversion_problem(self.path, self.settings.node_id)):
            text, _, advice = why.partition("; ")
            yield Finding(Kind.DIRECTORY, self.name, text, next=[advice])

    def refusals(self) -> Iterator[Finding]:
        """Repeat the refusal of a node that has marked its data as unfit to start on."""
        try:
            require_original(self.settings)
            if exists(self.path / BEHIND):
                with opened(self.path, self.settings.node_id) as directory:
                    if was_refused(directory):
                        require_no_later_backup(self.settings, directory)
        except DirectoryOutdated as refusal:
            text, *ways = str(refusal).split(".  ")
            yield Finding(Kind.DIRECTORY, self.name, text, next=ways)
        except DirectoryError, StoreFailed, OSError, ValueError:  # usually, the node is running
            return

    def _doctor_command(self) -> str:
        return "uring doctor -- " + self.settings.command.removeprefix(f"{twist_uring()} ")

    def _lost_data(self, cluster: Cluster, member: MemberView) -> Finding:
        host, data_dir = member.location
        if host and data_dir and member.location != (socket.gethostname(), str(self.path)):
            return Finding(
                Kind.DIRECTORY,
                self.name,
                f"{self.path} is not the node's data directory",
                [f"{member.name} ran on {host} with the data directory {data_dir}"],
                [f"{self._doctor_command()} --data-dir {shlex.quote(data_dir)}  # on {host}"],
            )
        replace = (
            f"{cluster.command} members remove {member.id}  # only if its data is lost",
            f"then start it with {cluster.peer_option}, without --bootstrap",
            f"{cluster.command} members add {member.id}",
        )
        return Finding(
            Kind.WIPED,
            member.name,
            "its data directory is empty, but the cluster expects it to have data",
            (
                f"{self.path} holds no log",
                f"{cluster.name} expects it to have the data directory {member.instance[:8]}",
            ),
            (
                f"findmnt -T {shlex.quote(str(self.path))}  # if its disk is not mounted, "
                "mount it and start the node; nothing else is needed",
                *(replace if cluster.has_quorum else replace_member(cluster, member)),
            ),
        )

    def _disk(self) -> Iterator[Finding]:
        place = next(each for each in (self.path, *self.path.parents) if each.exists())
        if not place.is_dir():
            text = f"{place} is not a directory"
            yield Finding(Kind.DIRECTORY, self.name, text, next=[f"ls -l {place}"])
            return
        disk = shutil.disk_usage(place)
        inodes = os.statvfs(place)
        reserve = self.settings.disk_reserve_mb * MIB
        full = disk_full(self.name, disk.free, disk.total, reserve, str(place))
        if is_nearly_full(disk.free, disk.total, reserve):
            yield full
        elif inodes.f_files and inodes.f_favail < INODES_MIN:
            text = "its data disk is almost out of inodes"
            evidence = f"{inodes.f_favail} of {inodes.f_files} inodes are free"
            yield Finding(Kind.DISK_FULL, self.name, text, [evidence], [f"df -i {place}"])
        try:
            writes_ms = [1000 * each for each in measure(place, time.perf_counter)]
        except OSError as problem:
            text = f"nothing can be written to {place}: {problem.strerror}"
            advice = f"ls -ld {place}; findmnt -T {place}"
            is_full = problem.errno in (errno.ENOSPC, errno.EDQUOT)
            yield full if is_full else Finding(Kind.DIRECTORY, self.name, text, next=[advice])
            return
        if median(writes_ms) >= SLOW_MS:
            shown = ", ".join(f"{each:.0f}" for each in writes_ms)
            evidence = f"small synced writes to {place} take {shown} ms"
            text = "its disk is slow"
            yield Finding(Kind.SLOW_DISK, self.name, text, [evidence], ["iostat -x 1"])
