"""Tests that run etcd's client programs against both uring and etcd.

The project does not install these programs, so the tests run only with ``tox -e etcd-clients``.

The 13 Kubernetes checks cover mutual TLS, conflicts, paginated and large lists, watches, cached
reads, expiring events, compaction and a killed leader.
"""

from tests.support.etcd import running_etcd
from tests.support.nodes import running_nodes

RUNNING = {"etcd": running_etcd, "uring": running_nodes}
