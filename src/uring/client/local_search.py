"""Chooses the cluster of a client without endpoints, which may start before its ``uring up``."""

from __future__ import annotations

import logging
import os
from functools import cache
from pathlib import Path

from uring.client import local_cluster
from uring.client.local_announcements import LocalCluster
from uring.client.local_choice import Choice, choose, choose_named
from uring.client.transport.destination import Destination
from uring.client.transport.token_source import TokenSource
from uring.utils.inputs.token_files import read_token
from uring.utils.runtime.endpoints import DEFAULT_ENDPOINT


class LocalSearch:
    """The :class:`~uring.client.transport.destination.Locator` of a client without endpoints.

    ``ca`` and ``token`` are the program's own, if any.  They replace those of a local cluster.
    """

    def __init__(self, ca: str | None, token: TokenSource | None) -> None:
        self._ca = ca
        self._token = token
        self._directory = local_cluster.current_directory()  # the program may leave it later
        self._folder = local_cluster.named_folder()
        self._is_settled = False
        choice = self._choose()
        self.destination = self._destination(choice.cluster)._replace(obstacle=choice.obstacle)
        if choice.warning is not None:
            _warn_once(f"{choice.warning}.  To choose a cluster, set URING_NODE_DIR.")

    def look_again(self) -> Destination:
        known = self.destination
        found = self._follow(known) if self._is_settled else self._search(known)
        if self.destination is known:  # otherwise, another thread was quicker
            self.destination = found
        return self.destination

    def is_own(self, endpoint: str) -> bool:
        data = self.destination.data
        return data is None or endpoint in local_cluster.running(Path(data))

    def settle(self, reached: Destination) -> bool:
        if not self._is_settled:
            self._is_settled = True
            self.destination = reached._replace(obstacle=None)
        return reached.data == self.destination.data

    def _choose(self) -> Choice:
        return choose_named(self._folder) if self._folder else choose(self._directory)

    def _search(self, known: Destination) -> Destination:
        choice = self._choose()
        if choice.obstacle is not None:
            return known._replace(obstacle=choice.obstacle)
        return self._destination(choice.cluster) if choice.is_own else known

    def _follow(self, known: Destination) -> Destination:
        """Find the same data again, because services can swap their ports when they restart."""
        if known.data is None:
            return known
        folder = Path(known.data)
        if found := local_cluster.cluster_in(folder):
            return self._destination(found)
        # A cluster that is announced only in /tmp may still be running after a sweep.
        services = (each.endpoints for each in local_cluster.clusters() if each.is_service)
        is_certain = self._folder or os.path.exists(folder / local_cluster.ANNOUNCEMENT)
        if is_certain or known.endpoints in services:
            return known._replace(obstacle=f'the "uring up" with data in {folder} is not running')
        return known._replace(obstacle=None)

    def _destination(self, cluster: LocalCluster | None) -> Destination:
        if cluster is None:
            return Destination((DEFAULT_ENDPOINT,), self._ca, self._token or TokenSource())
        token = self._token or _stored_token(cluster.token_file)
        return Destination(cluster.endpoints, self._ca or cluster.ca, token, cluster.data)


def _stored_token(file: str | None) -> TokenSource:
    try:
        return TokenSource(file and read_token(file, file), file)
    except ValueError:  # the file is read again when the node asks for a token
        return TokenSource(None, file)


@cache
def _warn_once(text: str) -> None:
    logging.getLogger("uring.client").warning(text)
