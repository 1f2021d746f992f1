# docs/internals/testing.md describes these runs.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tox:
    name: ${{ matrix.environment }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        environment:
          - py311 # the quick and the slow tests, against the wheel
          - oldest
          - frameworks-oldest
          - package
          - docs
          - docs-external
          - tutorial
          - assignments
          - celery
          - contract
          - etcd-faults
          - examples
          - existing-apps
          - failover
          - flood
          - fuzz
          - limits
          - mixed-workers
          - outbox
          - items
          - partitions
          - placement
          - quota
          - recipes
          - recovery
          - rings
          - routers
          - schema
          - shop
          - soak
          - trials
          - upgrade
          - upgrade-ring
          - watching
        include:
          - environment: frameworks-newest
            python: "3.13"
          - environment: sim
            # Each night has new seeds.
            arguments: -- --seeds 1000 --start ${{ github.run_number }}000
          - environment: sim-jobs
            arguments: -- --seeds 2000 --start ${{ github.run_number }}0000
          - environment: sim-rings
            arguments: -- --seeds 2000 --start ${{ github.run_number }}0000
          - environment: sim-routers
            arguments: -- --seeds 2000 --start ${{ github.run_number }}0000
          - environment: sim-sessions
            arguments: -- --seeds 2000 --start ${{ github.run_number }}0000
          - environment: etcd-clients
            # The other scenarios need Kubernetes, Patroni or other projects' checkouts.
            arguments: -- copying etcdctl
          - environment: faults
            root: true
          - environment: protections
            root: true
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # "upgrade" installs the releases from the history
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python || '3.11' }}
      - name: Install tox and the programs that the runs start
        run: |
          sudo .ci/install
          python -m pip install tox
      - name: Run tox
        run: >-
          ${{ matrix.root && 'sudo' || '' }} "$(command -v tox)"
          -e ${{ matrix.environment }} ${{ matrix.arguments }}
