"""Programs that use etcd, tried with uring and with etcd itself.

They need programs that the project does not install, so they run only by ``tox -e etcd-clients``.
"""

from tests.support.etcd import running_etcd
from tests.support.nodes import running_nodes

RUNNING = {"etcd": running_etcd, "uring": running_nodes}
