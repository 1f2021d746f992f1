"""Writes the blocking classes from those of the core: ``python -m codegen.sync_client``.

Each public method, property and field gets a blocking twin with the same signature and docstring.
"""

from __future__ import annotations

import ast
import inspect
import subprocess
import sys
import textwrap
from collections.abc import Iterator, Mapping
from importlib import import_module
from pathlib import Path

import uring.client

TARGET = Path(uring.client.__file__).parent / "sync" / "generated.py"

CLASSES = (
    "uring.client.watches.watch.Watch",
    "uring.client.locks.lock.Lock",
    "uring.client.locks.elections.Leadership",
    "uring.client.locks.elections.Election",
    "uring.client.partitions.partition.Partition",
    "uring.client.partitions.partitions.Partitions",
    "uring.client.named_rings.worker.RingWorker",
    "uring.client.named_rings.ring.Ring",
    "uring.client.assignments.assignment.Assignment",
    "uring.client.assignments.assignments.Assignments",
    "uring.client.groups.Member",
    "uring.client.groups.Group",
    "uring.client.jobs.run.Run",
    "uring.client.jobs.run.TimerRun",
    "uring.client.jobs.schedules.schedule.Schedule",
    "uring.client.jobs.timers.timers.Timers",
    "uring.client.rate_limits.rate_limit.RateLimit",
    "uring.client.live_settings.Settings",
    "uring.client.base.BaseClient",
)
"""Base classes come before their subclasses."""

LEFT_OUT = {
    "FencedKey.run",  # these need an event loop of the caller
    "FencedKey.when_lost",
    "Partition.run",
    "BaseClient.connect_websocket",
    "BaseClient.witness",  # these are internal
    "Partition.release_op",
    "Partition.stop",
}
HELD = {"is_held": False, "is_current": False, "now": ()}
"""The attributes that have another value in a forked child."""
CONSTANT = {
    "Assignment": {"name", "data", "token"},
    "Run": {"name", "id", "due", "attempt", "token", "timer", "data", "is_last_attempt"}
    | {"concurrency_key"},
    "TimerRun": {"timer", "data"},
}
"""The fields that never change, so that a job reads them without waiting for a busy loop."""
LOADING = {
    "Partitions": {"count", "number"},
    "Ring": {"size", "number"},
    "Settings": {"__getitem__", "__iter__", "__len__", "keys", "values", "items", "snapshot"}
    | {"revision", "changes"},
}
"""The reads that wait for their data in the blocking client, although those of the core cannot."""
IN_CALLER = {"RingWorker.serving": "_serving_here", "Ring.owner": "_owner_here"}
"""The methods that run for each request, and their twins that stay in the caller's thread."""
SPECIAL = {
    "__aenter__": "__enter__",
    "__aexit__": "__exit__",
    "__aiter__": "__iter__",
    "__anext__": "__next__",
    **{name: name for name in ("__getitem__", "__iter__", "__len__", "__contains__")},
}
STRICTER = {"VnodeStorage": "BlockingStorage"}
"""The protocols that have a blocking variant in the same module."""
WORDS = {"async with": "with", "async for": "for", "await ": "", "An asynchronous": "An"}
HEAD = '''"""The blocking classes.  Do not edit: run ``python -m codegen.sync_client``."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, overload

from uring.client.sync.facade import Facade, JobResult
'''
TAIL = '''

if TYPE_CHECKING:

    class AnyTimerRun(TimerRun[Data], CoreTimerRun[Data]):  # type: ignore[misc, override]
        """Lets a blocking job use the TimerRun of either this module or ``uring.client``."""

    TimerJob = Callable[[AnyTimerRun[Data]], JobResult]
'''


class Blocking(ast.NodeTransformer):
    """Rewrites annotations; ``variables`` has the values of type variables."""

    def __init__(self, variables):
        self.variables = variables

    def visit_Subscript(self, node):
        if ast.unparse(node) == "Callable[[Run], Awaitable[Any]]":
            return ast.parse("Callable[[Run], JobResult]", mode="eval").body
        if ast.unparse(node) == "Callable[[TimerRun[Data]], Awaitable[Any]]":
            return ast.parse("TimerJob[Data]", mode="eval").body
        if ast.unparse(node) == "Callable[[TimerRun[Data], str], Awaitable[Any]]":
            return ast.parse("Callable[[AnyTimerRun[Data], str], JobResult]", mode="eval").body
        self.generic_visit(node)
        name, inner = ast.unparse(node.value), node.slice
        if name in ("Awaitable", "MaybeAwaitable", "Coroutine"):
            return inner.elts[-1] if isinstance(inner, ast.Tuple) else inner
        if name in ("AsyncIterator", "AsyncGenerator"):
            item = inner.elts[0] if isinstance(inner, ast.Tuple) else inner
            return ast.Subscript(ast.Name("Iterator"), item)
        return node

    def visit_Name(self, node):
        if node.id == "AbstractAsyncContextManager":
            return ast.Name("AbstractContextManager")
        return self.variables.get(node.id, node)


def definition(kind) -> ast.ClassDef:
    return ast.parse(textwrap.dedent(inspect.getsource(kind))).body[0]


def load(name: str):
    module, _, last = name.rpartition(".")
    return getattr(import_module(module), last)


def docstring(text: str | None, indent: str) -> str:
    if not text:
        return ""
    for word, replacement in WORDS.items():
        text = text.replace(word, replacement)
    text += "\n" if "\n" in text else ""
    return textwrap.indent(f'"""{text}"""', indent) + "\n"


def method(node, doc: str | None, twin: str | None) -> str:
    decorators = [ast.unparse(each) for each in node.decorator_list]
    arguments = node.args
    passed = [each.arg for each in (*arguments.posonlyargs, *arguments.args)][1:]
    passed += [f"*{arguments.vararg.arg}"] if arguments.vararg else []
    passed += [f"{each.arg}={each.arg}" for each in arguments.kwonlyargs]
    passed += [f"**{arguments.kwarg.arg}"] if arguments.kwarg else []
    returns = ast.unparse(node.returns)
    name = SPECIAL.get(node.name, node.name)
    if node.type_params:
        name += f"[{', '.join(map(ast.unparse, node.type_params))}]"
    head = f"    def {name}({ast.unparse(arguments)}) -> {returns}:"
    if "overload" in decorators:
        return f"    @overload\n{head} ...\n"
    if "property" in decorators:
        return attribute(node.name, returns, doc)
    how = "_call"
    if isinstance(node, ast.AsyncFunctionDef):
        how = "_iterate" if any(isinstance(it, ast.Yield) for it in ast.walk(node)) else "_wait"
    if node.name == "locked":  # the function must block in its own thread, with a blocking lock
        options = ", ".join(["ttl=ttl", *passed[2:]])
        body = f"return decorator(name, partial(self.lock, {options}), is_blocking=True)"
        late = "from uring.client.locks.decorator import decorator"
        return f"{head}\n{docstring(doc, ' ' * 8)}        {late}\n\n        {body}\n"
    call = f"self.{how}({', '.join([f'self._core.{node.name}', *passed])})"
    if twin is not None:
        call = f"self._core.{twin}({', '.join(passed)})"
    body = call if returns == "None" else f"return {call}"
    return f"{head}\n{docstring(doc, ' ' * 8)}        {body}\n"


def attribute(name: str, kind: str, doc: str | None, is_constant: bool = False) -> str:
    read = f"lambda: self._core.{name}"
    call = f"_get_held({read}, in_child={HELD[name]})" if name in HELD else f"_get({read})"
    call = f"_core.{name}" if is_constant else call
    return (
        f"    @property\n    def {name}(self) -> {kind}:\n"
        f"{docstring(doc, ' ' * 8)}        return self.{call}\n"
    )


def members(owner, variables) -> Iterator[tuple[str, str]]:
    """Yield the name and the blocking source of each public member that ``owner`` defines."""
    body = Blocking(variables).visit(definition(owner)).body
    for node, following in zip(body, [*body[1:], None], strict=True):
        name = node.target.id if isinstance(node, ast.AnnAssign) else getattr(node, "name", "_")
        if f"{owner.__name__}.{name}" in LEFT_OUT or (name[0] == "_" and name not in SPECIAL):
            continue
        if any(ast.unparse(it).endswith(".setter") for it in getattr(node, "decorator_list", ())):
            continue
        if isinstance(node, ast.AnnAssign):
            doc = following.value.value if isinstance(following, ast.Expr) else None
            kind, is_constant = (
                ast.unparse(node.annotation),
                name in CONSTANT.get(owner.__name__, ()),
            )
            yield name, attribute(name, kind, doc and inspect.cleandoc(doc), is_constant)
        else:
            source = method(
                node, ast.get_docstring(node), IN_CALLER.get(f"{owner.__name__}.{name}")
            )
            if name in LOADING.get(owner.__name__, ()):
                head, _, last = source.rpartition("        return ")
                source = f"{head}        self._load()\n        return {last}"
            yield name, source


def blocking_class(kind, known) -> str:
    base = next((each for each in kind.__mro__[1:] if each in known), None)
    owners = [
        each
        for each in kind.__mro__
        if each.__module__.startswith("uring.") and (base is None or each not in base.__mro__)
    ]
    bases, variables = [base.__name__ if base else "Facade"], {}
    for given in definition(kind).bases:
        if isinstance(given, ast.Subscript) and ast.unparse(given.value) in ("Mapping", "Generic"):
            bases.append(ast.unparse(given))
        elif isinstance(given, ast.Subscript):
            variables["T"] = given.slice
    found: dict[str, str] = {}
    for owner in reversed(owners):
        own: dict[str, str] = {}
        for name, source in members(owner, variables):
            own[name] = own.get(name, "") + "\n" + source
        found |= own
    core = f"{kind.__module__}.{kind.__name__}"
    doc = docstring(inspect.getdoc(kind).replace("uring.client.Client", "Client"), " " * 4)
    parameters = "[Data]" if "Generic[Data]" in bases else ""
    doc += f"\n    _core: Core{kind.__name__}{parameters}\n"
    doc += "    _can_fork = True\n" if getattr(kind, "_can_fork", False) else ""
    name = kind.__name__
    if type_params := definition(kind).type_params:
        name += f"[{', '.join(map(ast.unparse, type_params))}]"
    return f"class {name}({', '.join(bases)}, core={core!r}):\n{doc}" + "".join(found.values())


def imports(body: str, kinds) -> str:
    """Return imports for the names in ``body``; few of them are needed at run time."""
    tree = ast.parse(body)
    evaluated = [
        part
        for node in ast.walk(tree)
        for part in (
            [*node.defaults, *filter(None, node.kw_defaults)]
            if isinstance(node, ast.arguments)
            else getattr(node, "bases", [])
        )
    ]
    needed = {it.id for part in evaluated for it in ast.walk(part) if isinstance(it, ast.Name)}
    used = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
    used -= {kind.__name__ for kind in kinds} | {"Iterator", "overload", "partial", "Facade"}
    origins: dict[str, str] = {}
    for owner in (each for kind in kinds for each in kind.__mro__):
        if owner.__module__.startswith("uring."):
            origins = names_of(owner.__module__) | origins
    lines = {name: f"from {origins[name]} import {name}" for name in sorted(used & origins.keys())}
    for name, variant in STRICTER.items():
        lines[name] = f"from {origins[name]} import {variant} as {name}"
    early = [line for name, line in lines.items() if name in needed or "typing" in line]
    late = [f"    {line}" for line in lines.values() if line not in early]
    late += [f"    from {it.__module__} import {it.__name__} as Core{it.__name__}" for it in kinds]
    return "\n".join([*early, "", "if TYPE_CHECKING:", *late, ""])


def names_of(module: str) -> Mapping[str, str]:
    """Return the module from which each global name of ``module`` can be imported."""
    tree = ast.parse(inspect.getsource(import_module(module)))
    found = {name: module for name in vars(import_module(module)) if not name.startswith("_")}
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            found |= {each.name: node.module for each in node.names}
    return found


def ruff(source: str, *command: str) -> str:
    arguments = [sys.executable, "-m", "ruff", *command, "-q", "--stdin-filename", str(TARGET), "-"]
    root = Path(__file__).parents[1]
    return subprocess.run(arguments, input=source, capture_output=True, text=True, cwd=root).stdout


def generate() -> str:
    """Return the source, not yet formatted."""
    kinds = [load(name) for name in CLASSES]
    body = "\n\n".join(blocking_class(kind, kinds) for kind in kinds)
    return f"{HEAD}{imports(body, kinds)}\n\n{body}{TAIL}"


if __name__ == "__main__":
    TARGET.write_text(ruff(ruff(generate(), "check", "--select=I,F401", "--fix-only"), "format"))
