# docs/internals/contributing.md#tests describes these runs.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tox:
    name: ${{ matrix.run || matrix.environment }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        environment: [long]
        run:
          - assignments
          - backups
          - benchmarks
          - buckets
          - etcd-faults
          - events
          - examples
          - failover
          - faults
          - flood
          - items
          - limits
          - mixed-workers
          - operators
          - outbox
          - partitions
          - power-cuts
          - protections
          - quota
          - recipes
          - recovery
          - rings
          - runs
          - samples
          - schema
          - shop
          - sim
          - sim-jobs
          - sim-orders
          - sim-rings
          - sim-routers
          - sim-sessions
          - trials
          - upgrade
          - upgrade-ring
          - watching
          - work
        include:
          # Each night has new seeds.
          - run: sim
            arguments: --seeds 1000 --start ${{ github.run_number }}000
          - run: sim-jobs
            arguments: --seeds 2000 --start ${{ github.run_number }}0000
          - run: sim-orders
            arguments: --seeds 1000 --start ${{ github.run_number }}0000
          - run: sim-rings
            arguments: --seeds 2000 --start ${{ github.run_number }}0000
          - run: sim-routers
            arguments: --seeds 2000 --start ${{ github.run_number }}0000
          - run: sim-sessions
            arguments: --seeds 2000 --start ${{ github.run_number }}0000
          - run: operators
            arguments: --seeds 40 --first-seed ${{ github.run_number }}00
          - run: backups
            arguments: --first-seed ${{ github.run_number }}00
            root: true
          - run: buckets
            arguments: --first-seed ${{ github.run_number }}00
          - run: faults
            root: true
          - run: power-cuts
            root: true
          - run: protections
            root: true
          # Each of the other environments adds a job.
          - environment: py314 # the quick and the slow tests, against the wheel
          - environment: package
          - environment: docs
          - environment: docs-external
          - environment: tutorial
          - environment: celery
          - environment: contract
          - environment: databases
          - environment: existing-apps
          - environment: fuzz
          - environment: placement
          - environment: routers
          - environment: servers-uvloop
          - environment: soak
          - environment: etcd-clients
            # The other scenarios need Kubernetes, Patroni or other projects' checkouts.
            arguments: copying etcdctl
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # "upgrade" installs the latest release from the history
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v5
        if: matrix.environment == 'existing-apps' || matrix.run == 'work'
        with:
          node-version: 26
      - name: Install tox and the programs that the runs start
        run: |
          sudo .ci/install
          python -m pip install tox
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.run == 'buckets'
      - name: Install SeaweedFS, which Ubuntu does not package
        if: matrix.run == 'buckets'
        run: |
          micromamba create --yes --prefix "$RUNNER_TEMP/seaweedfs" --channel conda-forge 'seaweedfs>=4.18'
          echo "WEED=$RUNNER_TEMP/seaweedfs/bin/weed" >>"$GITHUB_ENV"
      - name: Run tox
        run: >-
          ${{ matrix.root && 'sudo' || '' }} "$(command -v tox)"
          -e ${{ matrix.environment }}
          ${{ (matrix.run || matrix.arguments) && '--' || '' }} ${{ matrix.run }} ${{ matrix.arguments }}
