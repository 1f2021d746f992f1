"""Tests that run etcd's client programs against both uring and etcd.

The project does not install these programs, so the tests run only with ``tox -e etcd-clients``.

The 13 Kubernetes checks cover mutual TLS, conflicts, paginated and large lists, watches, cached
reads, expiring events, compaction and a killed leader.

If a program is not on the ``PATH``, set ``ETCD``, ``ETCDCTL``, ``PATRONI``, ``POSTGRES``,
``KUBE_APISERVER``, ``KUBE_CONTROLLER_MANAGER`` or ``KUBECTL``.  ``suites.py`` needs two checkouts.
Two of the Kubernetes checks need etcd 3.5.13 or later::

    micromamba create -p /tmp/k8s -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34
    PATH=$PATH:/tmp/k8s/bin ETCD=/path/to/etcd tox -e etcd-clients -- kubernetes
"""

from tests.support.etcd import running_etcd
from tests.support.nodes import FROM_REVISION_1, running_nodes


def _running_uring(directory, count, *options, **more):
    return running_nodes(directory, count, FROM_REVISION_1, *options, **more)


RUNNING = {"etcd": running_etcd, "uring": _running_uring}
