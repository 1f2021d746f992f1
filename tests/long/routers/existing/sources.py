"""The source of each application.  Its last line, the router's, comes from the guide."""

import ast
import re
from pathlib import Path

from tests.manual.pages import ROOT, guide_file

_GUIDE = "existing-applications.md"
_PAGE = (ROOT / "docs/guides" / _GUIDE).read_text("utf-8")
_CALLS = dict(re.findall(r"^\| (.+) \| `(.+)` \|$", _PAGE, re.M))


def _app(name):
    return (Path(__file__).parent / "apps" / f"{name}.py").read_text("utf-8")


def _join(body, call):
    return f"{body}\nfrom uring.integrations.asgi import Router, SessionRouter\napp = {call}\n"


def _split(source):
    body, _, call = source.rpartition("\napp = ")
    return body, ast.parse(call, mode="eval").body


def router_name(source):
    _, call = _split(source)
    return call.args[1].value


def without_router(source):
    body, call = _split(source)
    return _join(body, ast.unparse(call.args[0]))


def with_options(source, **options):
    body, call = _split(source)
    call.keywords += [ast.keyword(name, ast.Constant(value)) for name, value in options.items()]
    return _join(body, ast.unparse(call))


MCP = guide_file(_GUIDE, "tools.py")
NICEGUI = guide_file(_GUIDE, "page.py")
MCP_SSE = _join(_split(MCP)[0], _CALLS["MCP over SSE"])
GRADIO = _join(_app("demo"), _CALLS["Gradio"])
SOCKETIO = _join(_app("chat"), _CALLS["Socket.IO"])
CHANNELS = _join(_app("rooms"), _CALLS["Channels"])
CARTS = _join(_app("carts"), _CALLS["Carts in a dictionary"])
SESSIONS = _join(_app("counts"), 'SessionRouter(api, "counts", cookie="worker")')
KEYS = _join(_app("counts"), 'Router(api, "counts", key="?id={key}")')
