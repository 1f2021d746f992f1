"""The contract of the integrations: each documented guarantee, in each setup, under faults.

The suite uses only uring's public interfaces.

``bin/test`` checks the guarantees with Django on SQLite.  The slow tests check the other setups,
and inject each fault at a sample of the SQL statements.  ``tox -e contract`` covers every
statement.  It needs PostgreSQL, PgBouncer and Redis.  A failure prints the command that
reproduces it.

To add a guarantee, write a function in ``guarantees/``, and name the traits from ``setups.py`` that
it needs.  It receives a *site*, which is a running setup, and sends *steps* to the application,
which are the methods in ``application/steps.py``.  Jobs and items execute the steps in their data::

    @guarantee("postgres")
    def a_killed_connection_uses_up_no_retry(site, name):
        site.start_job("atomic", name, do.write(name), do.on_attempts([1, 2], do.kill_connection()))
        expect(site.finish_jobs("atomic", name), [])
        expect(site.effects(name), [name])
"""
