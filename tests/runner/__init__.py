"""The test runner of ``bin/test``, which extends trial.  Start with ``main.py``.

- In the main process, ``durations.py`` orders the tests, and ``recording.py`` collects their
  outcomes in the format of ``results.py``.  ``limit.py`` names the quick tests that cost too much.
- In each process that runs tests, ``supervision.py`` measures them with ``cpu_time.py``, and
  ``timeouts.py`` classifies their failures.  ``forking.py`` replaces the start of the programs in
  ``preloads.py`` with a request to ``fork_server.py``.

Plain ``trial`` uses none of this, and every test must also pass there.
"""
