"""Reports the faults of a worker's storage that no move or request would reveal.

These are a lost or replaced root, denied access, a full disk, and a missing backup.
"""

import os
from collections.abc import Callable
from contextlib import suppress

from uring.client.named_rings.backup_hook import MEMORY_NAME
from uring.client.named_rings.errors import shown
from uring.client.named_rings.membership import Membership
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.storage import is_denied, permission_advice
from uring.client.problems import Problem
from uring.core.recipes.problems import FAILING_STEP, Topic
from uring.utils.runtime.base import Task
from uring.utils.system.free_space import find_shortage

CHECK_SECONDS = 1.0
VNODES_PER_CHECK = 64


class StorageWatch:
    def __init__(self, resources: Resources, has_backup: bool, halt: Callable[[str], None]) -> None:
        self._has_backup = has_backup
        self._halt = halt
        self._resources = resources
        self._link = resources.storage.link
        self._folders = [each for each in (self._link.root, resources.options.directory) if each]
        self._unchecked: list[int] = []
        """The served vnodes whose folders have yet to be checked for denied access."""

    @property
    def is_needed(self) -> bool:
        return any(map(os.path.isdir, self._folders))

    async def run(self) -> None:
        resources = self._resources
        topics: tuple[Topic, ...] = ("", "disk", "backup")
        problems = [
            Problem(resources.context, resources.subject, fails_health=False, topic=topic)
            for topic in topics
        ]
        problems.append(Problem(resources.context, resources.subject))
        try:
            while True:
                await resources.runtime.sleep(CHECK_SECONDS)
                replacement = await self._check_replacement()
                others = await resources.storage.in_thread(self._check)
                texts = ("", "", "", replacement) if replacement else (*others, "")
                for problem, text in zip(problems, texts, strict=True):
                    if text:
                        problem.report(text)
                    else:
                        problem.resolve()
        finally:
            for problem in problems:
                problem.withdraw()

    async def _check_replacement(self) -> str:
        root = self._link.open_root
        in_thread = self._resources.storage.in_thread
        if root is None or not await in_thread(root.is_replaced):
            return ""
        self._halt("its storage's root was replaced, moved or deleted; see uring doctor")
        return await in_thread(root.mark)

    def _check(self) -> tuple[str, str, str]:
        return (
            self._check_permissions() or self._check_root(),
            self._check_space(),
            self._check_backup(),
        )

    def _check_permissions(self) -> str:
        denied = next(filter(is_denied, self._folders), None) or self._check_vnodes()
        return f"{FAILING_STEP}: {permission_advice(denied)}" if denied else ""

    def _check_vnodes(self) -> str:
        """Return the root's path if the folder of a served vnode is inaccessible, or else ""."""
        if (root := self._link.root) is None:
            return ""
        vnodes = self._unchecked or list(self._resources.gates.served())
        self._unchecked = vnodes
        if any(is_denied(os.path.join(root, str(each))) for each in vnodes[:VNODES_PER_CHECK]):
            return root
        del vnodes[:VNODES_PER_CHECK]
        return ""

    def _check_root(self) -> str:
        try:
            self._link.check()
        except OSError as error:
            return f"{FAILING_STEP}: {error}"
        return ""

    def _check_space(self) -> str:
        for folder in self._folders:
            with suppress(OSError):
                if shortage := find_shortage(folder):
                    return f"has a full or nearly full disk: {shown(folder)} has {shortage} free"
        return ""

    def _check_backup(self) -> str:
        directory = self._resources.options.directory
        if directory is None or self._has_backup:
            return ""
        memory = os.path.join(directory, MEMORY_NAME)
        if not os.path.exists(memory):
            return ""
        return (
            "no longer makes a backup; pass backup= to its FolderStorage again.  To do without "
            f"one, delete {shown(memory)}"
        )


REVIEW_SECONDS = 1.0


def report_missing_backup(resources: Resources, membership: Membership) -> Task[None] | None:
    """Add to the worker's status report that it has no backup.

    Return a task that publishes the report, or None if a router publishes it already.
    """
    resources.reports.note_missing_backup()
    if resources.hooks is not None:
        return None
    return resources.runtime.start(_keep_publishing(resources, membership))


async def _keep_publishing(resources: Resources, membership: Membership) -> None:
    while not membership.has_left:
        if (session := membership.session) is not None:
            await resources.reports.publish(session.lease)
        await resources.runtime.sleep(REVIEW_SECONDS)
