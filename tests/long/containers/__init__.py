"""Tests of the files that ``uring init --compose`` and ``--kubernetes`` generate.

The tests work without a container runtime:

- The Containerfile's steps run in a directory, using the machine's Python instead of the base
  image.
- ``docker compose config`` validates the Compose files. A kube-apiserver validates the manifests
  and enforces the "restricted" pod security standard.
- Services and pods run in Linux namespaces with a read-only root, using their configured variables,
  users, mounts, names and probes.
- Kubernetes' scheduler and controllers run without kubelets.

All nodes first restart at new addresses, then restart one by one while a program holds a lock. The
tests also renew the certificates, replace a volume, restore a backup, drain a machine and follow
the documented upgrade steps.

They need root, ``docker-compose``, ``kube-scheduler``, ``kube-apiserver``,
``kube-controller-manager`` and ``kubectl``.  ``--only compose`` runs only the Compose part.
"""
