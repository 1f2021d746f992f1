"""Tests of partitions, schedules, locks and settings on etcd: ``tox -e long -- etcd-faults``.

The etcd cluster has three members and uses passwords and mutual TLS. The recipes must keep their
guarantees through 2,000 faults, as well as compactions, expired logins and certificate renewals.
"""
