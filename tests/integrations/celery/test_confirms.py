"""Beat asks RabbitMQ to confirm each task.  These tests open no connection to a broker."""

from unittest.mock import Mock

from kombu import Connection
from kombu.transport import pyamqp
from twisted.trial.unittest import SynchronousTestCase

from tests.integrations.celery.support import BeatTestCase
from tests.selection import slow
from uring.integrations.celery import base_scheduler
from uring.integrations.celery.broker import connect_once, lacks_confirms

URL = "pyamqp://127.0.0.1:1"


class ConnectionTests(SynchronousTestCase):
    def setUp(self):
        self.driver = Mock()
        self.patch(pyamqp.Transport, "Connection", self.driver)

    def confirms(self):
        return [each.kwargs.get("confirm_publish") for each in self.driver.call_args_list]

    def test_a_new_connection_confirms_without_changing_the_applications_options(self):
        options = {"read_timeout": 5}
        connection = Connection(URL, transport_options=options)
        self.assertFalse(lacks_confirms(connection))
        connect_once(connection)
        self.assertEqual((self.confirms(), options), ([True], {"read_timeout": 5}))

    def test_a_connection_that_the_application_has_opened_is_replaced_once(self):
        connection = Connection(URL)
        connection.connect()
        connect_once(connection)
        connect_once(connection)
        self.assertEqual(self.confirms(), [None, True])

    def test_an_explicit_setting_is_kept(self):
        connect_once(Connection(URL, transport_options={"confirm_publish": False}))
        self.assertEqual(self.confirms(), [False])

    def test_other_brokers_get_no_option_and_no_warning(self):
        with Connection("memory://") as connection:
            connect_once(connection)
            self.assertFalse(connection.transport_options or lacks_confirms(connection))


class StartupTests(BeatTestCase):
    @slow
    def test_beat_warns_once_if_confirms_are_turned_off(self):
        self.patch(pyamqp.Transport, "Connection", Mock())
        self.patch(base_scheduler, "log", Mock())
        self.beat({}, broker_write_url=URL, broker_transport_options={"confirm_publish": False})
        base_scheduler.log.warning.assert_called_once()
