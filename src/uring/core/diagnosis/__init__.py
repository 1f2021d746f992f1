"""Diagnosis of a cluster: what is wrong, and what to do about it.

``uring doctor`` and the page GET /cluster/findings share this package.  It depends only on what
nodes report, and asks no node itself.

Start with ``diagnose.py``, which derives the findings from the view of ``cluster_view.py``.
``findings.py`` has every kind of finding, and each other file checks one topic.
"""
