"""The source of each application.  All but the last two are from the guide and its examples."""

import ast
from pathlib import Path

from tests.manual.pages import ROOT, guide

_BLOCKS = guide("existing-applications.md")
_USERS_FILES = {
    "report.py": """\
import streamlit as st

if file := st.file_uploader("Choose a file"):
    st.text(f"It has {len(file.getvalue())} bytes")
""",
    "assistant.py": """\
import chainlit as cl


@cl.on_chat_start
async def start():
    if files := await cl.AskFileMessage("Choose a file", accept=["text/plain"]).send():
        await cl.Message(f"It has {files[0].size} bytes").send()
""",
    "analysis.py": """\
import marimo

app = marimo.App()


@app.cell
def _():
    import marimo as mo

    file = mo.ui.file()
    file
    return file, mo


@app.cell
def _(file, mo):
    mo.md(f"It has {len(file.contents())} bytes" if file.value else "Choose a file")
    return
""",
}
"""The files that the examples serve, but do not include, because they need no change."""
_EXAMPLES = {
    path.name: path.read_text("utf-8")
    for path in (ROOT / "examples/existing_applications").glob("*.py")
}
FILES = _USERS_FILES | _EXAMPLES | {each.file: each.text for each in _BLOCKS if each.file}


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
    inner = ast.unparse(call.args[0])
    return _join(body, "sse" if inner == "claim_sessions" else inner)  # a claim needs the router


def with_options(source, **options):
    body, call = _split(source)
    call.keywords += [ast.keyword(name, ast.Constant(value)) for name, value in options.items()]
    return _join(body, ast.unparse(call))


# tests.manual requires a variable for each block that it leaves to this module.
MCP = FILES["tools_http.py"]
MCP_SSE = FILES["tools_sse.py"]
MCP_SSE_COOKIE = FILES["tools_sse_cookie.py"]
NICEGUI = FILES["page.py"]
GRADIO = FILES["demo.py"]
STREAMLIT = FILES["serve_report.py"]
CHAINLIT = FILES["serve_assistant.py"]
SHINY = FILES["sizes.py"]
MARIMO = FILES["serve_analysis.py"]
SOCKETIO = FILES["chat.py"]
CHANNELS = FILES["rooms.py"].replace("\napplication = ", "\napp = ")  # the run serves `app`
CARTS = FILES["carts.py"]
(FASTAPI_COMMANDS,) = (each.text for each in _BLOCKS if each.test and not each.file)
SESSIONS = _join(_app("counts"), 'SessionRouter(api, "counts", cookie="worker")')
KEYS = _join(_app("counts"), 'Router(api, "counts", key="?id={key}")')
