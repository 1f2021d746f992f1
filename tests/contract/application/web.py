"""The WSGI application through which the tests send steps to a process."""

import json
import traceback
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server


def application_for(handle_request):
    def application(environ, start_response):
        steps = json.loads(environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"])))
        try:
            answer = {"results": handle_request(steps)}
        except Exception as error:
            answer = {"error": type(error).__name__, "traceback": traceback.format_exc()}
        start_response("200 OK", [("Content-Type", "application/json")])
        return [json.dumps(answer, default=repr).encode()]

    return application


class _Server(ThreadingMixIn, WSGIServer):
    daemon_threads = True
    request_queue_size = 64


class _QuietHandler(WSGIRequestHandler):
    def log_message(self, *arguments):
        pass


def listen(port, handle_request):
    return make_server("127.0.0.1", port, application_for(handle_request), _Server, _QuietHandler)
