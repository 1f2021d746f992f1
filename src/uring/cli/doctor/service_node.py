"""Checks the node of ``uring up -- COMMAND``, which only this machine can reach."""

from collections.abc import Iterator
from contextlib import suppress

from attrs import evolve

from uring.cli.one_machine.node import HOST, PORTS
from uring.client.local_cluster import (
    NODE_DATA,
    current_directory,
    folders_of,
    named_folder,
    places,
)
from uring.core.diagnosis.findings import Finding


def refusals_of_service() -> Iterator[Finding]:
    """Yield the reasons why the node that commands here are waiting for refuses to start."""
    named = named_folder()
    nearest = next(filter(None, map(folders_of, places(current_directory()))), [])
    for folder in [named] if named else nearest:
        # Imported here, because they load Twisted and the storage code.
        from uring.cli.doctor.local_node import LocalNode, parse_command
        from uring.raft_node.store.directory import has_data
        from uring.server.recovery.data_replacement import backup_dir_on_record

        data = folder / NODE_DATA
        with suppress(OSError, ValueError):  # the caller still reports that it is not running
            # A service's node has no fixed port, and any address will do for its restore.
            settings = parse_command([f"--endpoint={HOST}:{PORTS[0]}", f"--data-dir={data}"])
            settings = evolve(settings, backup_dir=backup_dir_on_record(data))
            for each in LocalNode(settings).refusals() if has_data(data) else ():
                yield evolve(each, subject=f"the service's node in {folder}")
