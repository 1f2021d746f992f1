"""Diagnoses a cluster: what is wrong, and what to do about it.

Both ``uring doctor`` and GET /cluster/findings use this package.  It only analyses what nodes have
reported, and sends no requests itself.  Each problem that it detects is called a *finding*.

Start with ``diagnose.py``, which derives findings from the model in ``cluster_view.py``.
``findings.py`` defines the kinds of findings, and each of the other files checks one topic.
"""
