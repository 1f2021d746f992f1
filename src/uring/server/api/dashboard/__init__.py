"""The dashboard: a single page whose HTML, CSS and JavaScript files are in this directory.

Start with ``index.html``.  ``app.js`` loads the data, and each panel has its own script.
"""

from html import escape
from importlib.resources import files

from attrs import define
from twisted.web.http import Request

from uring.core.engine.interface import Engine
from uring.errors import NotFound
from uring.server.api.rest.base_routes import Routes, sized

POLICY = (
    b"default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; "
    b"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
"""The Content-Security-Policy: the page may only load its own files, and can't be framed."""

_TYPES = {".css": b"text/css; charset=utf-8", ".js": b"text/javascript; charset=utf-8"}
ASSETS = {
    each.name: kind
    for each in files(__package__).iterdir()
    for suffix, kind in _TYPES.items()
    if each.name.endswith(suffix)
}
"""Maps the name of each static file to its content type."""

# Read at startup, because an upgrade may replace or delete the files while the node runs.
_CONTENTS = {
    name: files(__package__).joinpath(name).read_bytes() for name in (*ASSETS, "index.html")
}


def wants_page(request: Request) -> bool:
    accepted = request.requestHeaders.getRawHeaders(b"accept", [])
    return any(b"text/html" in value for value in accepted)


def page(request: Request, engine: Engine) -> bytes:
    """Respond with the dashboard page, using the cluster's name as the title."""
    title = escape(engine.status()["cluster_name"] or "uring").encode()
    body = _CONTENTS["index.html"].replace(b"<title></title>", b"<title>%b</title>" % title)
    return _respond(request, b"text/html; charset=utf-8", body)


def _respond(request: Request, kind: bytes, body: bytes) -> bytes:
    request.setHeader(b"Content-Security-Policy", POLICY)
    request.setHeader(b"Referrer-Policy", b"no-referrer")
    request.setHeader(b"Vary", b"Accept")
    return sized(request, kind, body)


@define(eq=False, slots=False)
class Dashboard(Routes):
    app = Routes.app

    @app.route("/dashboard", methods=["GET"])
    def dashboard(self, request: Request) -> bytes:
        return page(request, self.engine)

    @app.route("/dashboard/<name>", methods=["GET"])
    def asset(self, request: Request, name: str) -> bytes:
        if name not in ASSETS:
            raise NotFound("the dashboard has no such file")
        return _respond(request, ASSETS[name], _CONTENTS[name])
