"""uring's Python clients, beside aetcd on etcd and kazoo on ZooKeeper.

``workloads`` starts ``program``, which drives one library through a module named ``with_...``.
"""
