"""The reference in docs/reference/ agrees with the code, and leaves nothing out."""

import inspect
import json
import re
from difflib import unified_diff
from importlib import import_module
from importlib.resources import files
from pathlib import Path
from pkgutil import resolve_name

import msgspec
import treq
from twisted.trial.unittest import SynchronousTestCase, TestCase

from docs.generate import REFERENCE, doctor, errors, limits, renewed_pages, variables
from docs.generate.api.entries import all_entries
from docs.generate.markdown import prose
from tests.selection import slow
from uring.cli import exit_codes
from uring.client.websocket_session import BATCH_COMMANDS_MAX
from uring.core.keyspace import limits as keyspace_limits
from uring.errors import UringError
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.messages import CONTROL, PROTOCOLS
from uring.testing import start_node
from uring.utils.inputs.certificate_renewal import EXPIRY_WARNING_DAYS

MODULES = (
    *("uring.client", "uring.client.asyncio", "uring.client.ring", "uring.client.sync"),
    *("uring.integrations.celery", "uring.integrations.django"),
    *("uring.integrations.django.testing", "uring.testing"),
)


def read(*patterns):
    pages = [page for pattern in patterns for page in REFERENCE.glob(pattern)]
    return "\n".join(page.read_text("utf-8") for page in pages)


class GeneratedTests(SynchronousTestCase):
    @slow
    def test_up_to_date(self):
        changes = [
            line
            for page, text in renewed_pages()
            for line in unified_diff(
                page.read_text("utf-8").splitlines(), text.splitlines(), page.name, n=0, lineterm=""
            )
        ]
        if changes:
            self.fail("\n".join(["run `python -m docs.generate` to renew these lines:", *changes]))

    def assert_refused(self, generate, name):
        self.assertIn(name, str(self.assertRaises(LookupError, generate)))

    def test_an_undocumented_finding_stops_the_generator(self):
        self.patch(doctor, "Kind", [*doctor.Kind, "new trouble"])
        self.assert_refused(doctor.findings, "new trouble")

    def test_an_undocumented_variable_stops_the_generator(self):
        self.patch(variables, "VARIABLES", {*variables.VARIABLES, "URING_NEW"})
        self.assert_refused(variables.of_clients, "URING_NEW")

    def test_an_undocumented_constant_stops_the_generator(self):
        for module, generate, name in (
            (exit_codes, errors.exit_codes_of_commands, "9"),
            (keyspace_limits, limits.fixed, "NEW_MAX"),
        ):
            module.NEW_MAX = 9
            self.addCleanup(delattr, module, "NEW_MAX")
            self.assert_refused(generate, name)

    def test_exit_codes_in_one_place(self):
        """The generator would not find a code that a command defines itself."""
        source = "".join(map(Path.read_text, Path(exit_codes.__file__).parent.rglob("*.py")))
        used = set(re.findall(r"\b(?:Stop|SystemExit)\(\s*([A-Z_0-9]+)\b", source))
        self.assertEqual(used - {*vars(exit_codes), *map(str, exit_codes.MEANINGS)}, set())


class ProseTests(SynchronousTestCase):
    def test_a_url_is_marked_as_code_with_its_whole_scheme(self):
        for url in "etcd://HOST:PORT", "etcd+http://HOST:PORT":
            self.assertEqual(prose(f"Copy from {url}."), f"Copy from `{url}`.")


class CopiedLimitsTests(SynchronousTestCase):
    def test_copies(self):
        """Packages that must not import a limit have a copy of it, which their messages show."""
        for copy, original in {
            "cli.commands.ring:SIZE_MAX": "core.mring.model:SIZE_MAX",
            "cli.rings.node_options:WEIGHT_MAX": "core.mring.plans:WEIGHT_MAX",
            "core.recipes.argument_checks:KEY_BYTES_MAX": "core.keyspace.limits:KEY_BYTES_MAX",
            "client.jobs.batching:OPERATIONS_MAX": "core.keyspace.limits:TXN_OPERATIONS_MAX",
        }.items():
            self.assertEqual(resolve_name(f"uring.{copy}"), resolve_name(f"uring.{original}"), copy)
        self.assertEqual(BATCH_COMMANDS_MAX, Limits().batch_commands)

    def test_alert_warns_of_certificates_as_early_as_the_node(self):
        rules = (files("uring.server") / "deployment/prometheus/uring.rules.yml").read_text("utf-8")
        self.assertIn(f"_seconds - time() < {EXPIRY_WARNING_DAYS} * 86400", rules)
        self.assertIn(f"expires within {EXPIRY_WARNING_DAYS} days", rules)


class MetricsTests(TestCase):
    async def test_metrics_of_a_node(self):
        """The generator knows all collectors, and names the metrics as a node serves them."""
        node = await start_node()
        self.addCleanup(node.stop)
        response = await treq.get(f"http://{node.endpoint}/metrics", persistent=False)
        served = re.findall(r"^# TYPE (uring_\w+)", await response.text(), re.M)
        self.assertEqual(set(served), set(re.findall(r"^\| `(\w+)`", read("metrics.md"), re.M)))


class HandWrittenTests(SynchronousTestCase):
    def test_every_family_of_routes_has_an_example(self):
        """``tests.server.api.test_openapi`` checks that the description has every single route."""
        description = json.loads(
            files("uring.server.api.rest").joinpath("openapi.json").read_bytes()
        )
        shown = set(re.findall(r"\b(?:GET|PUT|POST|DELETE) /([\w.-]*)", read("rest.md")))
        families = {path.split("/")[1] for path in description["paths"]}
        self.assertEqual(sorted(families - shown), [])

    def test_commands_of_the_websocket(self):
        text = read("websocket.md")
        watches = set(re.findall(r"`(\w+)`", text.partition("\n## Watches")[2]))
        missing = []
        for shapes in PROTOCOLS.values():
            for name, shape in {**CONTROL, **shapes}.items():
                fields = {each.encode_name for each in msgspec.structs.fields(shape)}
                fields -= {"rid", "idempotency_key", "stamp"}
                shown = [
                    watches if "channel" in fields else set(filter(None, each.split(",")))
                    for each in re.findall(rf"`{name}(?: \{{(.*?)\}})?`", text)
                ]
                if not any(fields <= each for each in shown):
                    missing.append(f"{name} {sorted(fields)}")
        self.assertEqual(missing, [])

    def test_python_api(self):
        """Modules can export the same object, which is then described once."""
        named = [name for name, entry in all_entries().items() if "." not in entry.qualname]
        described = {id(resolve_name(name)) for name in named}
        described |= {  # the asynchronous classes share the entries of the blocking ones
            id(getattr(import_module("uring.client"), name.removeprefix("uring.client.sync."), 0))
            for name in named
            if re.fullmatch(r"uring\.client\.sync\.\w+", name)
        }
        public = {
            f"{module.__name__}.{name}": getattr(module, name)
            for module in map(import_module, MODULES)
            for name in module.__all__
        }
        public |= {
            f"{module}.{name}": value
            for module in ("uring.errors", "uring.client.errors")
            for name, value in vars(import_module(module)).items()
            if inspect.isclass(value) and issubclass(value, UringError)
        }
        self.assertEqual([name for name, value in public.items() if id(value) not in described], [])
