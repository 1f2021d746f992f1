"""Reads the reports of the workers of routers and rings, with the client's permissions."""

from collections.abc import Iterable, Sequence

from attrs import Factory, define
from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes.worker_reports import TOO_MANY, WorkerReport, decode_reports
from uring.errors import Forbidden, UringError
from uring.utils.batching import slices

REPORTS_MAX = 2000
"""The limit for one router or ring, like FOLDER_BYTES_MAX."""
FOLDER_BYTES_MAX = 4 << 20
TOTAL_BYTES_MAX = 16 << 20
_PAGE_BYTES = 128 << 10
_FOLDERS_PER_READ = 20


@define
class ReportFolder:
    """The reports of one router or ring."""

    prefix: str
    by_lease: dict[int, WorkerReport] = Factory(dict)
    unchecked: str = ""
    """Why some reports may be missing."""


async def read_folders(engine: Engine, prefixes: Iterable[str]) -> list[ReportFolder]:
    """Return the reports under each prefix.  This neither raises nor waits for a leader."""
    folders = [ReportFolder(each) for each in prefixes]
    reader = _Reader(engine)
    for batch in slices(folders, _FOLDERS_PER_READ):
        await reader.read(batch)
    await compute(engine, reader.decode, reader.size > _PAGE_BYTES)
    return folders


@define
class _Reader:
    _engine: Engine
    _pages: list[tuple[ReportFolder, RangeResult]] = Factory(list)
    size: int = 0

    async def read(self, folders: Sequence[ReportFolder]) -> None:
        if self.size >= TOTAL_BYTES_MAX:
            for folder in folders:
                folder.unchecked = TOO_MANY
            return
        try:
            pages = await read(self._engine, *map(_first_page, folders), stale=True)
            for folder, page in zip(folders, pages, strict=True):
                await self._read_from(folder, page)
        except UringError as error:
            for folder in folders:
                if isinstance(error, Forbidden) and len(folders) > 1:
                    await self.read([folder])  # the token may cover some of them
                else:
                    folder.unchecked = str(error) or error.code

    async def _read_from(self, folder: ReportFolder, page: RangeResult) -> None:
        size_max = min(self.size + FOLDER_BYTES_MAX, TOTAL_BYTES_MAX)
        left = REPORTS_MAX
        while True:
            self._pages.append((folder, page))
            self.size += sum(len(each.name) + len(each.value) for each in page.items)
            left -= len(page.items)
            if not page.more:
                return
            if not page.items or left <= 0 or self.size >= size_max:
                folder.unchecked = TOO_MANY
                return
            query = replace(_first_page(folder), key=page.items[-1].name + b"\0", limit=left)
            (page,) = await read(self._engine, query, stale=True)

    def decode(self) -> None:
        for folder, page in self._pages:
            folder.by_lease |= decode_reports(folder.prefix, page.items)


def _first_page(folder: ReportFolder) -> Range:
    return prefix_range(folder.prefix, limit=REPORTS_MAX, size=_PAGE_BYTES)
