"""Diagnosis of a cluster: what is wrong, and what to do about it.

``uring doctor`` and the page GET /cluster/findings share this package.  It depends only on what
nodes report, and asks no node itself.

- ``cluster_view``: what each address answered, joined to one view of the clusters.
- ``conclusions``: derives the findings, with ``members`` and ``refused_nodes``.
- ``findings``: every kind of finding.  ``procfs``: the processes of this machine.
"""
