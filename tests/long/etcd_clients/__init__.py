"""Programs that use etcd, tried with uring and with etcd itself.

They need programs that the project does not install, so they run only by ``tox -e etcd-clients``.
"""
