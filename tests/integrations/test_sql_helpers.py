"""The parts of ``uring.integrations.sql`` that need no database."""

from twisted.trial.unittest import SynchronousTestCase

from uring.integrations.sql.session_state import changes_session


class SessionStateTests(SynchronousTestCase):
    def test_statements_that_outlast_their_transaction_are_recognized(self):
        for statement in (
            "SET search_path = acme",
            "  set  role tenant",
            "-- tenant\n/* app */ SET app.tenant = 7",
            "SET SESSION AUTHORIZATION tenant",
            "SELECT 1; SET app.tenant = 7",
            "SELECT set_config('app.tenant', %s, false)",
            "SELECT set_config('app.a', '1', false), set_config('app.b', '1', true)",
            "CREATE TEMPORARY TABLE work (id int)",
            "SELECT pg_try_advisory_lock(7)",
        ):
            self.assertTrue(changes_session(statement), statement)

    def test_other_statements_keep_the_connection(self):
        for statement in (
            "UPDATE orders SET paid = true",
            "UPDATE orders\nSET paid = true",
            "SET  LOCAL search_path = acme",
            "SET CONSTRAINTS ALL IMMEDIATE",
            "SELECT set_config('lock_timeout', %(limit)s, true)",
            "SELECT CASE WHEN true THEN set_config('synchronous_commit', 'on', true) END",
            "SELECT pg_advisory_xact_lock(7)",
        ):
            self.assertFalse(changes_session(statement), statement)
