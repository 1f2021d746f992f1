"""The drills of a ring's backup with an S3 bucket: ``tox -e long -- buckets``.

Workers and commands reach the server through a proxy.  They import a copy of the source that prunes
every few seconds, but still remembers a listing for an hour.  This process's own restores go
directly to the server, so that they see more states.

- ``situations``: vnodes return to a restarted or a running worker, and one is rolled back, while
  their earlier chunks are pruned.  A late duplicate of a PUT must not bring a pruned state back.
- ``drill``: the folders' drill on moto.  The proxy delays each request by 50 ms, and adds 503s,
  409s, lost replies, late PUTs and short pages.  Each kind must occur, some late PUTs must leave
  strays, and each seed must prune.  With an odd seed, even small vnodes use fences.
- ``recoveries``: with the same faults and three nodes, one command recovers a machine, a tenant, a
  vnode and the site.
- ``seaweedfs``: the drill on a real SeaweedFS, and its first seed over TLS.  It needs conda-forge's
  ``weed``, on the PATH or in the variable WEED.
- ``planted``: bugs in the handling of failed PUTs, of strays and of remembered listings, which the
  comparison must find.  The same steps must pass without them.
- ``outage``: the store refuses connections, hangs, and rejects the keys.  No request and no
  evacuation may fail, the doctor must name each cause, and no secret may appear anywhere.

``site.py`` starts the server and the proxy, and ``disturbance.py`` chooses the random faults.
"""
