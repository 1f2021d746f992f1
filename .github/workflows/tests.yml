name: Tests

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"]
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - name: Install the programs without which tests are skipped
        run: |
          sudo apt-get update -qq
          sudo apt-get install -qq --no-install-recommends haproxy libleveldb-dev nginx postgresql redis-server
      - run: bin/test

  macos:
    name: macOS, Python ${{ matrix.python }}
    runs-on: macos-15 # Apple silicon
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14"]
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: bin/test

  windows:
    name: The client on Windows, Python ${{ matrix.python }}
    runs-on: windows-2025
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"]
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install "./uring-client[celery,django,opentelemetry,sentry,sqlalchemy]"
      - name: Run the checks that need no node
        run: python tests/platforms/windows/checks.py imports sockets ring
