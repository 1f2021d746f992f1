"""The Klein app that a table of routes builds."""

from twisted.trial.unittest import SynchronousTestCase
from werkzeug.routing import Rule

from uring.server.api.rest.base_routes import RouteTable


class RouteTableTests(SynchronousTestCase):
    def test_routes_match_without_the_slow_compilation_of_url_builders(self):
        self.patch(Rule, "_compile_builder", lambda *arguments: self.fail("compiled"))
        table = RouteTable()
        table.route("/node/<int:number>", methods=["GET"])(lambda routes, request, number: b"")
        self.assertEqual(table.url_map.bind("localhost").match("/node/7")[1], {"number": 7})
