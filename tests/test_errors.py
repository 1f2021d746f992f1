"""Errors: their codes are stable, and nothing decides by their texts."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import uring
from tests.selection import slow
from uring.client import errors as client_errors
from uring.errors import (
    ERRORS,
    BadRequest,
    NoLeader,
    OutcomeUnknown,
    Unavailable,
    UringError,
    error_class,
)
from uring.utils.runtime import errors as runtime_errors

PACKAGE = Path(uring.__file__).parent

WITHOUT_CODES = {
    "request_handlers/encoding/decode.py": "msgspec",
    "cli/json_input.py": "msgspec",
    "client/ring_files/backups/shared/bucket_store.py": "obstore",
    "client/transport/treq_client.py": "OpenSSL",
    "etcd_engine/grpc/connection.py": "OpenSSL",
    "etcd_engine/health.py": "etcd",
    "integrations/sql/database_errors.py": "psycopg, while it connects",
    "raft_node/peers/tls.py": "OpenSSL",
    "utils/runtime/errors.py": "OpenSSL",
    "raft_node/store/directory.py": "LevelDB",
    "raft_node/store/failures.py": "LevelDB",
}
"""Modules that translate errors of a library which has nothing but texts."""

TEXTS = frozenset(("detail", "reason", "why"))
"""The names under which the text of an error is passed."""
SEARCHES = frozenset(("startswith", "endswith", "find", "index", "count", "search", "match"))


def _errors_in(nodes: list[ast.AST]) -> set[str]:
    """Return the names of variables that hold exceptions."""
    names = set()
    for node in nodes:
        if isinstance(node, ast.ExceptHandler) and node.name:
            names.add(node.name)
        elif isinstance(node, ast.arg) and node.annotation is not None:
            kind = ast.unparse(node.annotation)
            names |= {node.arg} if re.search("Exception|Error|Failure", kind) else set()
    return names


def _is_text(node: ast.AST, errors: set[str], texts: set[str]) -> bool:
    """Return whether an expression holds the text of an error."""
    for each in ast.walk(node):
        match each:
            case ast.Call(func=ast.Name(id="str" | "repr"), args=[shown]):
                parts = list(ast.walk(shown))
                if any(isinstance(part, ast.Name) and part.id in errors for part in parts):
                    return True
                if any(isinstance(part, ast.Attribute) and part.attr == "error" for part in parts):
                    return True
            case ast.Attribute(attr=name) if name in TEXTS | {"args", "getErrorMessage"}:
                return True
            case ast.Name(id=name) if name in TEXTS | texts:
                return True
            case ast.Subscript(slice=ast.Constant(value=str(name))) if name in TEXTS:
                return True
    return False


def decisions(source: str) -> Iterator[int]:
    """Yield the lines that compare or search the text of an error."""
    for function in ast.walk(ast.parse(source)):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        nodes = list(ast.walk(function))
        errors, texts = _errors_in(nodes), set[str]()
        for node in nodes:
            if isinstance(node, ast.Assign) and _is_text(node.value, errors, texts):
                for target in node.targets:
                    texts |= {each.id for each in ast.walk(target) if isinstance(each, ast.Name)}
        for node in nodes:
            if isinstance(node, ast.Compare):
                sides = [node.left, *node.comparators]
                if not any(isinstance(each, ast.Constant) and each.value for each in sides):
                    continue
            elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
                sides = [node.func.value, *node.args] if node.func.attr in SEARCHES else []
            else:
                continue
            if any(_is_text(each, errors, texts) for each in sides):
                yield node.lineno


class CodeTests(SynchronousTestCase):
    def test_one_code_each(self) -> None:
        """No two errors share a code: a class that forgot its own would hide its base class."""
        kinds = {UringError}
        while more := {each for kind in kinds for each in kind.__subclasses__()} - kinds:
            kinds |= more
        declared = [each for each in kinds if each.__module__ == "uring.errors"]
        self.assertEqual(len(declared) - 1, len(ERRORS))

    def test_the_client_exports_every_connection_error(self) -> None:
        missing = [
            name
            for name, kind in vars(runtime_errors).items()
            if isinstance(kind, type)
            and issubclass(kind, runtime_errors.Unreachable)
            and getattr(client_errors, name, None) is not kind
        ]
        self.assertEqual(missing, [])

    def test_other_programs(self) -> None:
        """A code that only a newer program knows is taken for the usual error of its status."""
        self.assertIs(error_class("no_leader", 503), NoLeader)
        self.assertIs(error_class("from_the_future", 503), Unavailable)
        self.assertIs(error_class(None, 504), OutcomeUnknown)
        self.assertIs(error_class({"no": "code"}, 400), BadRequest)
        self.assertIsNone(error_class("from_the_future", 599))


class TextTests(SynchronousTestCase):
    """Every text can be reworded."""

    @slow
    def test_no_decisions(self) -> None:
        """Nothing in the package decides by the text of an error."""
        wrong = [
            f"{name}:{line}"
            for path in sorted(PACKAGE.rglob("*.py"))
            if (name := path.relative_to(PACKAGE).as_posix()) not in WITHOUT_CODES
            for line in decisions(path.read_text("utf-8"))
        ]
        self.assertEqual(wrong, [])

    def test_found(self) -> None:
        """Messages that were once in the source are found, and codes do not count as texts."""
        for body in (
            'return "try again later" not in str(reply.error)',
            'return A if "[401]" in why else B',
            'try: pass\n except E as e:\n  text = str(e)\n  return "certificate" in text',
            'return "use https://" in sight.detail',
            'return reply.json["detail"].startswith("no leader")',
            'return failure.getErrorMessage() == "gone"',
        ):
            self.assertEqual(len(list(decisions(f"def f(why):\n {body}"))), 1, body)
        for body in ('return error.code == "busy"', 'return "disk" in status["fault_codes"]'):
            self.assertEqual(list(decisions(f"def f(error):\n {body}")), [], body)
