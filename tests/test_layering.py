"""Which package may import which, read from the source itself.  There are no cycles."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import uring

PACKAGE = Path(uring.__file__).parent
PLUGIN = PACKAGE.parent / "twisted" / "plugins" / "uring_plugin.py"

PACKAGES: dict[str, tuple[str, ...]] = {
    "uring": (),
    "uring.errors": (),
    "uring.raft": (),
    "uring.keyspace": (),
    "uring.store": ("uring.errors", "uring.raft"),
    "uring.peers": ("uring.errors", "uring.raft"),
    "uring.watch": ("uring.errors", "uring.keyspace"),
    "uring.auth": ("uring.errors", "uring.keyspace"),
    "uring.engine": ("uring.auth", "uring.errors", "uring.keyspace", "uring.watch"),
    "uring.ring": ("uring.auth", "uring.engine", "uring.errors", "uring.keyspace", "uring.watch"),
    "uring.node": (
        "uring.auth",
        "uring.engine",
        "uring.errors",
        "uring.keyspace",
        "uring.peers",
        "uring.raft",
        "uring.store",
        "uring.watch",
    ),
    "uring.format1": (
        "uring.auth",
        "uring.keyspace",
        "uring.node.backup",
        "uring.node.member",
        "uring.raft",
        "uring.ring",
        "uring.store",
    ),
    "uring.api": (
        "uring.auth",
        "uring.engine",
        "uring.errors",
        "uring.keyspace",
        "uring.peers.fair_share",
        "uring.peers.sockets",
        "uring.ring",
        "uring.watch",
    ),
    "uring.client": ("uring.errors",),
    "uring.etcd": (
        "uring.api",
        "uring.auth",
        "uring.client",
        "uring.engine",
        "uring.errors",
        "uring.keyspace",
        "uring.ring",
        "uring.watch",
    ),
    "uring.server": (
        "uring.api",
        "uring.auth",
        "uring.engine",
        "uring.errors",
        "uring.etcd",
        "uring.format1",
        "uring.keyspace",
        "uring.node",
        "uring.peers",
        "uring.raft",
        "uring.ring",
        "uring.store",
    ),
    "uring.cli": (
        "uring.api.diagnosis",
        "uring.client",
        "uring.errors",
        "uring.etcd.address",
        "uring.node.backup",
        "uring.node.disk_probe",
        "uring.peers.address",
        "uring.ring.running_keys",
        "uring.server",
        "uring.store",
    ),
    "uring.testing": ("uring.engine", "uring.errors", "uring.server"),
    "uring.pytest_plugin": ("uring.client", "uring.errors", "uring.testing"),
    "uring.service": ("uring.server",),
    "uring.options": ("uring.server",),
    "uring.recover": ("uring.cli",),
    "uring.__main__": ("uring.cli",),
}
"""Packages and modules of ``uring``, from the lowest up, each with its permitted imports."""

PURE = ("uring.raft", "uring.keyspace", "uring.ring.placement", "uring.ring.plans")
"""Packages without input, output and time."""

IMPURE = frozenset(
    (
        "asyncio",
        "autobahn",
        "datetime",
        "klein",
        "logging",
        "os",
        "pathlib",
        "plyvel",
        "plyvel_next",
        "secrets",
        "select",
        "selectors",
        "signal",
        "socket",
        "ssl",
        "subprocess",
        "tempfile",
        "threading",
        "time",
        "treq",
        "twisted",
        "uuid",
        "zope",
    )
)


def modules() -> dict[str, Path]:
    """Return every module of the package by its dotted name."""
    found = {}
    for path in sorted(PACKAGE.rglob("*.py")):
        parts = [PACKAGE.name, *path.relative_to(PACKAGE).with_suffix("").parts]
        found[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
    return found


def imports(source: str, package: str, known: frozenset[str]) -> Iterator[str]:
    """Yield the dotted name of every module that ``source`` imports, wherever it does so.

    ``package`` is what relative imports start from; ``known`` tells modules from other names.
    """
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                parts = package.split(".")
                base = ".".join(parts[: len(parts) - node.level + 1] + ([base] if base else []))
            for alias in node.names:
                name = f"{base}.{alias.name}"
                yield name if name in known else base


def package_of(module: str) -> str:
    """Return the package or module of ``uring`` that ``module`` belongs to."""
    return ".".join(module.split(".")[:2])


def below(name: str, packages: tuple[str, ...]) -> bool:
    """Tell whether ``name`` is one of ``packages`` or in one of them."""
    return any(name == package or name.startswith(package + ".") for package in packages)


def may_import(module: str, target: str) -> bool:
    """Tell whether ``module`` may import ``target``; both are modules of the project."""
    package = package_of(module)
    return target == "uring" or package_of(target) == package or below(target, PACKAGES[package])


def reactor_imports(source: str) -> Iterator[int]:
    """Yield the lines where importing the module would install a reactor."""
    waiting: list[ast.AST] = [ast.parse(source)]
    while waiting:
        node = waiting.pop()
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            continue
        names: list[str] = []
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names = [f"{node.module}.{alias.name}" for alias in node.names]
        if any(below(name, ("twisted.internet.reactor",)) for name in names):
            yield getattr(node, "lineno", 0)
        waiting.extend(ast.iter_child_nodes(node))


class LayeringTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.modules = modules()
        self.known = frozenset(self.modules)
        self.packages = frozenset(
            name for name, path in self.modules.items() if path.name == "__init__.py"
        )

    def imported(self, module: str) -> set[str]:
        package = module if module in self.packages else module.rpartition(".")[0]
        return set(imports(self.modules[module].read_text("utf-8"), package, self.known))

    def test_packages(self) -> None:
        """Every module imports only from its own package and from lower ones."""
        wrong = [
            f"{module} imports {target}"
            for module in self.modules
            for target in sorted(self.imported(module))
            if below(target, ("uring",)) and not may_import(module, target)
        ]
        self.assertEqual(wrong, [])

    def test_no_cycles(self) -> None:
        """Each package may import only packages that stand before it in the table."""
        order = list(PACKAGES)
        for place, (package, others) in enumerate(PACKAGES.items()):
            for other in others:
                self.assertLess(order.index(package_of(other)), place, f"{package} -> {other}")

    def test_every_directory_is_a_package(self) -> None:
        """Every directory with modules says in its __init__ what it is."""
        directories = {path.parent for path in self.modules.values()}
        self.assertEqual([each for each in directories if not (each / "__init__.py").exists()], [])

    def test_pure_packages(self) -> None:
        """Consensus, placement and keyspace import no Twisted, clock, disk or network."""
        wrong = [
            f"{module} imports {target}"
            for module in self.modules
            for target in sorted(self.imported(module))
            if below(module, PURE) and target.partition(".")[0] in IMPURE
        ]
        self.assertEqual(wrong, [])

    def test_one_import_of_leveldb(self) -> None:
        """Only one module chooses between plyvel and plyvel-next, by the version of Python."""
        found = [
            module for module in self.modules if self.imported(module) & {"plyvel", "plyvel_next"}
        ]
        self.assertEqual(found, ["uring.store.binding"])

    def test_no_random_numbers(self) -> None:
        """What is replicated draws no random numbers: every replica must compute the same."""
        wrong = [
            module
            for module in self.modules
            if below(module, ("uring.keyspace", "uring.wire")) and "random" in self.imported(module)
        ]
        self.assertEqual(wrong, [])

    def test_reactor(self) -> None:
        """No module installs a reactor when it is imported."""
        wrong = [
            f"{module}:{line}"
            for module, path in self.modules.items()
            for line in reactor_imports(path.read_text("utf-8"))
        ]
        self.assertEqual(wrong, [])

    def test_plugin(self) -> None:
        """The plugin file imports nothing of the project and names the service as a string."""
        if not PLUGIN.exists():  # the installed package has its plugin among Twisted's own
            import twisted.plugins

            (plugin,) = (
                path
                for entry in twisted.plugins.__path__
                for path in Path(entry).glob("uring_plugin.py")
            )
        else:
            plugin = PLUGIN
        source = plugin.read_text("utf-8")
        self.assertEqual(set(imports(source, "", self.known)), {"twisted.application.service"})
        strings = {
            node.value for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Constant)
        }
        self.assertIn("uring.server.plugin", strings)


class CheckerTests(SynchronousTestCase):
    """The checks above would find what they look for."""

    KNOWN = frozenset({"uring", "uring.raft", "uring.raft.log", "uring.keyspace"})

    def found(self, source: str, package: str = "uring.raft") -> list[str]:
        return list(imports(source, package, self.KNOWN))

    def test_forms_of_import(self) -> None:
        """Every form of import is seen, also in functions and relative ones."""
        self.assertEqual(self.found("import uring.raft.log as l"), ["uring.raft.log"])
        self.assertEqual(self.found("from uring.raft import log"), ["uring.raft.log"])
        self.assertEqual(self.found("from uring.raft import Raft"), ["uring.raft"])
        self.assertEqual(self.found("def f():\n from ..keyspace import kv"), ["uring.keyspace"])
        self.assertEqual(self.found("from . import log"), ["uring.raft.log"])

    def test_rules(self) -> None:
        """Imports from lower packages are allowed, and those from higher ones are not."""
        self.assertTrue(may_import("uring.raft.log", "uring.raft.types"))
        self.assertTrue(may_import("uring.node.node", "uring.raft.types"))
        self.assertFalse(may_import("uring.raft.log", "uring.errors"))
        self.assertFalse(may_import("uring.node.node", "uring.server.service"))
        self.assertFalse(may_import("uring.api.rest.keys", "uring.node.node"))

    def test_reactor_forms(self) -> None:
        """A reactor is found at module level, in classes and conditions, but not in functions."""
        at_import = (
            "from twisted.internet import reactor",
            "import twisted.internet.reactor",
            "from twisted.internet.reactor import callLater",
            "class A:\n from twisted.internet import reactor",
            "try:\n from twisted.internet import defer, reactor\nexcept ImportError: pass",
        )
        for source in at_import:
            self.assertEqual(len(list(reactor_imports(source))), 1, source)
        later = (
            "def f():\n from twisted.internet import reactor",
            "class A:\n async def f(self):\n  from twisted.internet import reactor",
            "from twisted.internet import defer",
        )
        for source in later:
            self.assertEqual(list(reactor_imports(source)), [], source)
