"""The OpenAPI description has all routes, and the responses are as it says."""

import json
import re
from typing import Any

from jsonschema import Draft202012Validator
from openapi_spec_validator import validate
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.commands import put
from tests.support.http import Response, SiteTestCase, complete, has_code, has_head, parse
from tests.support.job_keys import schedule_keys, timer_keys
from tests.support.router_keys import router_keys
from tests.support.waiting import TEST_SECONDS
from uring.core.keyspace.commands import Grant
from uring.core.keyspace.limits import VALUE_BYTES_MAX
from uring.core.mring.plans import NewNode
from uring.core.mring.rings import Rings
from uring.core.recipes import assignments
from uring.server.api.authentication import PUBLIC
from uring.server.api.rest.resource import OPENAPI, Rest
from uring.server.api.rest.single_key import PREFIXES

IMPLIED = {"HEAD", "OPTIONS"}
METHODS = {"get", "put", "post", "delete"}
DOCUMENT: dict[str, Any] = json.loads(OPENAPI)


def resolved(part: Any) -> Any:
    """Return ``part``, or the part that it refers to."""
    while "$ref" in part:
        found: Any = DOCUMENT
        for step in part["$ref"].removeprefix("#/").split("/"):
            found = found[step]
        part = found
    return part


OPERATIONS = {
    (method, path): operation
    for path, item in DOCUMENT["paths"].items()
    for method, operation in resolved(item).items()
    if method in METHODS
}


def shape(path: str) -> str:
    """Return a path without the names of its parameters, in klein's notation or OpenAPI's."""
    return re.sub(r"<[^>]*>|\{[^}]*\}", "{}", path)


def routes() -> set[tuple[str, str]]:
    """Return the routes of the klein app."""
    found = {("GET", "/")}
    for rule in Rest.app.url_map.iter_rules():
        # For a branch, klein has a second rule without the parameter.
        if not rule.rule.endswith("/"):
            found |= {(method, shape(rule.rule)) for method in (rule.methods or set()) - IMPLIED}
    return found


class DocumentTests(SynchronousTestCase):
    @slow
    def test_valid(self) -> None:
        """The description is valid OpenAPI."""
        validate(DOCUMENT)

    def test_every_route_both_ways(self) -> None:
        """The description has all routes of the app and of single keys, and no others."""
        documented = {(method.upper(), shape(path)) for method, path in OPERATIONS}
        keys = {
            (method, f"{prefix.decode()}{{}}{more}")
            for prefix in PREFIXES
            for more, methods in (("", ("GET", "POST", "PUT", "DELETE")), ("/cas", ("POST",)))
            for method in methods
        }
        self.assertEqual(documented, routes() | keys)

    def test_public(self) -> None:
        """Operations without security are those of public paths."""
        for (_, path), operation in OPERATIONS.items():
            if path != "/dashboard/{name}":  # public if the file exists
                self.assertEqual(operation.get("security") == [], path.encode() in PUBLIC, path)


VALUE, SWAP, SIZE = {"value": "v"}, {"store": "w"}, {"size": 8}
PLAN: dict[str, Any] = {"revision": 99, "digest": "", "add": ["n9"]}
TOKEN = "1" * 16
ONCE = {"Idempotency_Key": "k"}
ADDRESS = {"address": "127.0.0.1:8082"}
TXN = {"then": [{"Put": {"key": "a", "store": "1"}}]}
HANGING = {"then": [{"Put": {"key": "a", "store": "1", "lease": 9}}]}

Case = tuple[int, str, Any, dict[str, str]]
"""Status, path, body, and headers with underscores for dashes."""


def case(code: int, path: str, body: Any = None, **headers: str) -> Case:
    """Return a request and the status of its response."""
    return code, path, body, headers


def _key(root: str) -> dict[tuple[str, str], list[Case]]:
    path, there, none = f"/{root}/{{key}}", f"/{root}/k", f"/{root}/none"
    used = case(201, "/kv/other", VALUE, **ONCE)
    return {
        ("get", path): [
            case(200, there),
            case(200, f"{there}?detail=true"),
            case(200, f"{there}?raw=true"),
            case(304, there, None, If_None_Match="*"),
            case(404, none),
        ],
        ("post", path): [
            case(201, there, VALUE),
            case(201, f"{there}?lease=1", VALUE),
            case(409, f"{there}?lease=9", VALUE),
            case(412, there, VALUE, If_Match='"99"'),
            used,
            case(422, there, VALUE, **ONCE),
        ],
        ("put", path): [
            case(200, there, b"\xff"),
            case(201, f"/{root}/new", b"\xff"),
            case(409, f"{there}?lease=9", b"v"),
            case(412, none, b"v", If_Match="*"),
            used,
            case(422, there, b"v", **ONCE),
        ],
        ("delete", path): [
            case(412, there, None, If_Match='"99"'),
            used,
            case(422, there, None, **ONCE),
            case(200, there),
            case(404, none),
        ],
        ("post", f"{path}/cas"): [
            case(201, f"{there}/cas", {"check": "v", **SWAP}),
            case(409, f"{there}/cas", {"check": "x", "store": "y"}),
            used,
            case(422, f"{there}/cas", SWAP, **ONCE),
        ],
    }


BACKUP = {"backup": "b", "size": 8, "lineages": [1]}
CASES: dict[tuple[str, str], list[Case]] = {
    ("get", "/"): [case(200, "/"), case(200, "/", None, Accept="text/html")],
    ("get", "/dashboard/{name}"): [case(200, "/dashboard/app.js"), case(404, "/dashboard/none.js")],
    ("get", "/watch"): [case(200, "/watch?channel=kv")],
    ("get", "/kv"): [case(200, "/kv?prefix=k&limit=1")],
    ("post", "/kv"): [case(200, "/kv", [{"Get": {"key": "k"}}, 7])],
    ("delete", "/kv"): [case(200, "/kv?prefix=k"), case(400, "/kv?prefix=")],
    **_key("kv"),
    **_key("data"),
    ("post", "/txn"): [
        case(200, "/txn", TXN),
        case(409, "/txn", HANGING),
        case(201, "/kv/other", VALUE, **ONCE),
        case(422, "/txn", TXN, **ONCE),
    ],
    ("post", "/rings/{name}"): [
        case(200, "/rings/users", SIZE),
        case(409, "/rings/users", {"size": 9}),
        case(400, "/rings/mring", SIZE),
    ],
    ("get", "/rings"): [case(200, "/rings")],
    ("get", "/rings/{name}"): [case(404, "/rings/none")],
    ("get", "/rings/{name}/node"): [case(200, "/rings/mring/node"), case(404, "/rings/none/node")],
    ("post", "/rings/{name}/node"): [case(404, "/rings/none/node", {"node": "w"})],
    ("delete", "/rings/{name}/node/{worker}"): [case(404, "/rings/none/node/n1")],
    ("post", "/rings/{name}/plan"): [case(200, "/rings/mring/plan", {"add": ["w"]})],
    ("post", "/rings/{name}/commit"): [case(409, "/rings/none/commit", {"plan": PLAN})],
    ("get", "/rings/{name}/vnode/{vnode}"): [case(200, "/rings/mring/vnode/1")],
    ("get", "/rings/{name}/handoff"): [case(200, "/rings/mring/handoff")],
    ("get", "/rings/{name}/state"): [case(404, "/rings/none/state")],
    ("post", "/rings/{name}/abandon"): [case(404, "/rings/none/abandon", {"worker": "w"})],
    ("post", "/rings/{name}/recover"): [case(404, "/rings/none/recover", {})],
    ("post", "/rings/{name}/load"): [case(404, "/rings/none/load", BACKUP)],
    ("post", "/rings/{name}/rollback"): [
        case(404, "/rings/none/rollback", {**BACKUP, "vnode": 0, "token": 1, "manifest": 1})
    ],
    ("post", "/rings/{name}/cancel-rollback"): [
        case(404, "/rings/none/cancel-rollback", {"vnode": 0, "token": 1})
    ],
    ("post", "/rings/{name}/start-empty"): [case(404, "/rings/none/start-empty", {"vnodes": [0]})],
    ("post", "/rings/{name}/dismiss"): [
        case(404, "/rings/none/dismiss", {"worker": "w", "id": "0" * 16})
    ],
    ("post", "/rings/{name}/accept"): [
        case(404, "/rings/none/accept", {"worker": "w", "id": "0" * 16})
    ],
    ("post", "/rings/{name}/discard"): [case(404, "/rings/none/discard", {"worker": "w"})],
    ("post", "/rings/{name}/upgrade"): [case(404, "/rings/none/upgrade", {})],
    ("post", "/rings/{name}/delete"): [case(404, "/rings/none/delete", {})],
    ("post", "/rings/{name}/worker/{step}"): [case(400, "/rings/none/worker/join", {})],
    ("get", "/routers/{name}"): [case(200, "/routers/chats"), case(404, "/routers/none")],
    ("get", "/routers/{name}/owner"): [
        case(200, "/routers/chats/owner?key=a"),
        case(404, "/routers/chats/owner?key=b"),
        case(400, "/routers/chats/owner"),
    ],
    ("post", "/routers/{name}/secret"): [case(200, "/routers/chats/secret")],
    ("post", "/locks/break"): [case(404, "/locks/break", {"name": "jobs"})],
    ("get", "/partitions/{name}"): [case(200, "/partitions/jobs"), case(404, "/partitions/none")],
    **{
        ("post", f"/partitions/{{name}}/{action}"): [case(code, f"/partitions/jobs/{action}", body)]
        for action, code, body in (
            ("drain", 404, {"worker": "w"}),
            ("undrain", 404, {"worker": "w"}),
            ("pause", 200, {"partitions": [1]}),
            ("resume", 400, {"partitions": [8]}),
            ("end-wait", 404, {"worker": "w"}),
        )
    },
    **{
        (method, f"/schedules/{{name}}/{action}"): [
            case(200, f"/schedules/nightly/{action}"),
            case(404, f"/schedules/none/{action}"),
        ]
        for method, actions in (("get", ["history"]), ("post", ["pause", "resume", "trigger"]))
        for action in actions
    },
    ("get", "/assignments/{name}"): [
        case(200, "/assignments/bots"),
        case(404, "/assignments/none"),
    ],
    ("get", "/assignments/{name}/owner"): [
        case(200, "/assignments/bots/owner?item=acme"),
        case(404, "/assignments/bots/owner?item=none"),
        case(400, "/assignments/bots/owner"),
    ],
    ("get", "/assignments/{name}/list"): [case(200, "/assignments/bots/list")],
    ("post", "/assignments/{name}/add"): [case(200, "/assignments/bots/add", {"item": "a"})],
    ("post", "/rate-limits/{name}/pause"): [case(200, "/rate-limits/other/pause", {"seconds": 1})],
    ("post", "/assignments/{name}/remove"): [
        case(code, "/assignments/bots/remove", {"item": "acme"}) for code in (200, 404)
    ],
    ("post", "/rate-limits/{name}/acquire"): [
        case(code, "/rate-limits/api/acquire", {"rate": 1}) for code in (200, 429)
    ],
    ("get", "/timers/{name}"): [case(200, "/timers/mail"), case(404, "/timers/none")],
    ("get", "/timers/{name}/chart"): [case(200, "/timers/mail/chart")],
    ("get", "/timers/{name}/list"): [case(200, "/timers/mail/list?state=waiting")],
    ("get", "/timers/{name}/show"): [
        case(200, "/timers/mail/show?timer=a"),
        case(404, "/timers/mail/show?timer=b"),
    ],
    **{
        ("post", f"/timers/{{name}}/{action}"): [case(code, f"/timers/mail/{action}", body)]
        for action, code, body in (
            ("set", 200, {"timer": "b", "after": 5}),
            ("trigger", 200, {"timer": "a"}),
            ("retry", 409, {"timer": "a"}),
            ("cancel", 200, {"timer": "a"}),
            ("retry-failed", 200, {}),
            ("pause", 200, None),
            ("resume", 200, None),
            ("cancel-many", 200, {"prefix": "b"}),
        )
    },
    ("post", "/lease"): [case(201, "/lease", {"ttl": 5})],
    ("get", "/lease/{id}"): [case(200, "/lease/1"), case(404, "/lease/9")],
    ("post", "/lease/{id}"): [case(200, "/lease/1"), case(404, "/lease/9")],
    ("delete", "/lease/{id}"): [case(404, "/lease/9"), case(200, "/lease/1")],
    ("get", "/mring"): [case(200, "/mring")],
    ("post", "/mring"): [case(200, "/mring", SIZE), case(409, "/mring", {"size": 9})],
    ("get", "/mring/node"): [case(200, "/mring/node"), case(200, "/mring/node?format=ranges")],
    ("post", "/mring/node"): [case(200, "/mring/node", {"node": "n2"})],
    ("delete", "/mring/node/{name}"): [
        case(404, "/mring/node/n9"),
        case(200, "/mring/node/n1"),
    ],
    ("post", "/mring/plan"): [
        case(200, "/mring/plan", {"add": ["n2"], "format": "ranges"}),
        case(404, "/mring/plan", {"remove": ["n9"]}),
        case(409, "/mring/plan", {"add": ["n1"]}),
    ],
    ("post", "/mring/commit"): [
        case(409, "/mring/commit", {"plan": PLAN}),
        case(404, "/mring/commit", {"plan": {**PLAN, "revision": 4, "remove": ["n8"]}}),
        case(200, "/mring/commit", {"plan": "made"}),
    ],
    ("get", "/mring/vnode/{vnode}"): [case(200, "/mring/vnode/1"), case(404, "/mring/vnode/99")],
    ("get", "/mring/handoff"): [case(200, "/mring/handoff")],
    ("post", "/mring/abandon"): [
        case(200, "/mring/abandon", {"node": "n1"}),
        case(404, "/mring/abandon", {"node": "n9"}),
    ],
    **{
        (method, f"/{root}/{{id}}"): cases
        for root in ("node", "uring")
        for method, cases in (
            ("get", [case(200, f"/{root}/1"), case(404, f"/{root}/9")]),
            ("post", [case(409, f"/{root}/2"), case(200, f"/{root}/2", ADDRESS)]),
            (
                "delete",
                [
                    case(404, f"/{root}/9"),
                    case(409, f"/{root}/1"),
                    case(200, f"/{root}/2"),
                ],
            ),
        )
    },
    ("post", "/revision/raise"): [case(200, "/revision/raise")],
    ("post", "/leader/{id}"): [case(200, "/leader/1"), case(404, "/leader/9")],
    ("get", "/tokens"): [case(200, "/tokens")],
    ("post", "/tokens"): [
        case(409, "/tokens", {"role": "read"}),
        case(201, "/tokens", {"role": "admin"}),
    ],
    ("get", "/tokens/{id}"): [case(404, "/tokens/9")],
    ("delete", "/tokens/{id}"): [case(404, "/tokens/9")],
}
"""Requests to a node with a key, a lease, and a ring of one node."""


class QueryTests(SiteTestCase):
    @slow
    async def test_every_route_that_changes_something_refuses_an_unknown_parameter(self) -> None:
        for method, path in OPERATIONS:
            if method != "get":
                target = re.sub(r"\{\w+\}", "1", path) + "?if_revision=1"
                response = await self.request(method.upper(), target, {})
                self.assertEqual(response.code, 400, (method, path))
                self.assertIn("'if_revision'", response.json()["detail"], (method, path))

    async def test_every_described_parameter_is_accepted(self) -> None:
        for (method, path), operation in OPERATIONS.items():
            parameters = map(resolved, operation.get("parameters", ()))
            for name in (each["name"] for each in parameters if each["in"] == "query"):
                if method != "get":
                    target = re.sub(r"\{\w+\}", "1", path) + f"?{name}=1"
                    response = await self.request(method.upper(), target, {})
                    self.assertNotIn(b"in its query", response.body, (method, path))

    async def test_a_semicolon_belongs_to_its_value(self) -> None:
        self.engine.submit([put("a;b", "1"), put("ab", "2")], lambda results: None)
        items = (await self.request("GET", "/kv?prefix=a;b")).json()["items"]
        self.assertEqual([each["key"] for each in items], ["a;b"])


class BodyTests(SiteTestCase):
    async def refusal(self, path: str, body: Any) -> str:
        response = await self.request("POST", path, body)
        self.assertEqual(response.code, 400)
        return response.json()["detail"]

    async def test_an_oversized_value_is_told_its_limit(self) -> None:
        detail = await self.refusal("/kv/a", {"value": "x" * (VALUE_BYTES_MAX + 1)})
        self.assertIn("the field value is too long, because its limit is 1,572,864", detail)

    async def test_a_repeated_name_is_refused(self) -> None:
        body = b'{"compare": [], "then": [], "\\u0063ompare": []}'
        self.assertIn("'compare' twice", await self.refusal("/txn", body))

    async def test_a_long_unknown_name_is_not_echoed_whole(self) -> None:
        self.assertLess(len(await self.refusal("/txn", {"x" * 100_000: 1})), 400)

    async def test_an_object_as_a_value_is_told_to_be_a_string(self) -> None:
        body = {"then": [{"Put": {"key": "a", "store": {"a": 1}}}]}
        self.assertIn("a value is a string", await self.refusal("/txn", body))

    async def test_a_member_cannot_have_a_wildcard_address(self) -> None:
        for address in ("0.0.0.0:8099", "[::]:8099"):
            self.assertIn("cannot connect", await self.refusal("/node/9", {"address": address}))

    async def test_a_new_ring_node_cannot_have_a_control_character(self) -> None:
        await Rings(self.engine).create(8, "minimal", 1)
        self.assertIn("control", await self.refusal("/mring/node", {"node": "web1\r"}))


class ResponseTests(SiteTestCase):
    """The responses of a node."""

    timeout = TEST_SECONDS

    @slow
    async def test_cases(self) -> None:
        """Each status is as expected, and each body as described."""
        for operation in OPERATIONS:
            await self.tearDown()
            await self.setUp()
            self.engine.submit([put("k", "v"), Grant(60_000)], lambda results: None)
            await Rings(self.engine).create(8, "minimal", 1)
            await Rings(self.engine).add(NewNode("n1"))
            if operation[1].startswith("/partitions"):
                self.engine.submit([put("partitions/jobs/count", "8")], lambda results: None)
            if operation[1].startswith("/routers"):
                owned = [put(*each, 1) for each in router_keys("chats", 1, "a").items()]
                self.engine.submit(owned, lambda results: None)
            if operation[1].startswith("/assignments"):
                item = put(assignments.AssignmentKeys("bots").item("acme"), '{"data":1}')
                self.engine.submit([item], lambda results: None)
            if operation[1].startswith(("/jobs", "/schedules", "/timers")):
                keys = schedule_keys("nightly", 60) | timer_keys("mail", "a", 60)
                self.engine.submit([put(*each) for each in keys.items()], lambda results: None)
            if operation[0] == "delete":
                self.engine.known[2] = "127.0.0.1:8082"
            for code, path, body, headers in CASES.get(operation, [case(200, operation[1])]):
                if isinstance(body, dict) and body.get("plan") == "made":
                    made = await self.request("POST", "/mring/plan", {"add": ["n2"]})
                    body = {"plan": made.json()["plan"]}
                method = "POST" if path == "/kv/other" else operation[0].upper()
                response = await self.request(method, path, body, **headers)
                self.assertEqual(response.code, code, (operation, path, response.body))
                if path != "/kv/other":
                    self.check(operation, response)

    async def raw(self, data: bytes) -> Response:
        """Return the response, without the body if that is a stream."""
        client = await self.connect()
        client.write(data)
        received = await client.until(has_head)
        if b"content-length" in received.lower() and b" 304 " not in received[:20]:
            received = await client.until(complete)
        return parse(received)

    def check(self, operation: tuple[str, str], response: Response) -> None:
        """The type and the body of a response are as described."""
        about = (operation, response.code, response.body)
        responses = OPERATIONS[operation]["responses"]
        documented = responses.get(str(response.code))
        if documented is None:
            self.assertTrue(response.code >= 400 and has_code(response), about)
            return
        content = resolved(documented).get("content")
        if content is None:
            self.assertEqual(response.body, b"", about)
            return
        kind = response.headers["content-type"].partition(";")[0]
        self.assertIn(kind, content, about)
        if "json" in kind and "schema" in content[kind]:
            schema = {**content[kind]["schema"], "components": DOCUMENT["components"]}
            errors = [e.message for e in Draft202012Validator(schema).iter_errors(response.json())]
            self.assertEqual(errors, [], about)

    @slow
    async def test_methods(self) -> None:
        """A method that is not described is refused with 405 and the described ones."""
        for path in DOCUMENT["paths"]:
            methods = {method.upper() for method, each in OPERATIONS if each == path}
            for method in {"GET", "POST", "PUT", "PATCH", "DELETE", "TRACE", "OPTIONS"} - methods:
                response = await self.request(method, re.sub(r"\{[^}]*\}", "1", path))
                about = (method, path, response.code)
                self.assertEqual(response.code, 204 if method == "OPTIONS" else 405, about)
                allowed = set(response.headers["allow"].split(", "))
                self.assertEqual(allowed - IMPLIED, methods, about)
