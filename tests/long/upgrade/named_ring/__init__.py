"""The rolling upgrade of a named ring's processes: ``tox -e long -- upgrade-ring``.

Every worker keeps writing to its vnodes.  No acknowledged write may be lost, and a block may fail
only while its vnode's owner is being restarted.

- ``rolling``: three nodes and the workers are upgraded one by one from the latest release.  At
  each stage, vnodes move in both directions between old and new workers.
- ``etcd``: the same for workers that are connected directly to etcd.
"""

RING = "store"
VNODES = 12
