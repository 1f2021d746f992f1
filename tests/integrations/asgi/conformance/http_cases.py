"""The cases for HTTP.  Each takes a Door, and returns what it has observed."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.client import IncompleteRead
from pathlib import Path

from tests.integrations.asgi.conformance import behavior
from tests.integrations.asgi.conformance.behavior import CHUNK, FLOOD_CHUNKS, digest
from tests.integrations.asgi.conformance.door import new_name, settled

CHUNKED = ("Transfer-Encoding", "chunked")
EXPECT = ("Expect", "100-continue")


def _chunk(data):
    return b"%x\r\n%s\r\n" % (len(data), data)


def _scope(door, path, *headers, method="GET"):
    with door.begin(method, f"scope/{path}", *headers) as connection:
        own_port = connection.sock.getsockname()[1]
        scope = json.load(connection.getresponse())
    assert scope.pop("client") == ["127.0.0.1", str(own_port)]
    assert scope.pop("server") == ["127.0.0.1", str(door.port)]
    return scope


def _ending(response):
    try:
        return "complete", response.read()
    except IncompleteRead, ConnectionError:
        return "broken"


def paths_and_queries_arrive_unchanged(door):
    paths = ["", "a%2Fb", "a//b/../c/.", "%E2%9C%93%20+%2525", "%FF", "a;b=c?x=%20+&x=%FF&&y", "?"]
    scopes = [_scope(door, each) for each in paths]
    assert scopes[3]["seen"] == ["café %", "✓ +%25"], scopes[3]
    return scopes


def methods_and_addresses_arrive_unchanged(door):
    return [_scope(door, "", method=each) for each in ("POST", "PATCH", "DELETE", "OPTIONS")]


def repeated_headers_and_cookies_arrive_in_order(door):
    headers = [("X-A", "1"), ("Cookie", "a=1; b=2"), ("X-A", "2"), ("X-Empty", "")]
    scope = _scope(door, "", *headers, ("X-Latin", b"caf\xe9"), ("X-Long", "x" * 20_000))
    assert scope["cookies"] == {"a": "1", "b": "2"}
    return scope


def the_address_from_a_trusted_proxy_arrives(door):
    scope = door.json("scope/", ("X-Forwarded-For", "192.0.2.7"), ("X-Forwarded-Proto", "https"))
    return scope["client"][0], scope["scheme"]


def cookies_reach_their_client_and_no_other(door):
    status, headers, body = response = door.ask("cookies")
    assert (status, body) == (201, b"body")
    assert sum(name.lower() == "set-cookie" for name, _ in headers) == 2
    assert _scope(door, "")["cookies"] == {}
    return response


def responses_without_a_body_keep_their_headers(door):
    return door.ask("cookies", method="HEAD"), door.ask("plain/open/any"), door.ask("missing")


def a_file_and_a_large_body_arrive_whole(door):
    assert door.ask("file")[2] == Path(behavior.__file__).read_bytes()
    status, headers, body = door.ask("plain/large")
    assert body == CHUNK * 50
    return status, headers


def uploads_of_any_size_arrive_whole(door):
    for body in (b"", b"x", CHUNK * 50):
        assert door.ask("digest", method="POST", body=body)[2].decode() == digest(body)
    with door.begin("POST", "digest", CHUNKED) as connection:
        for data in (b"a", CHUNK, b""):
            connection.send(_chunk(data))
        assert connection.getresponse().read().decode() == digest(b"a" + CHUNK)


def each_piece_of_a_stream_arrives_before_the_next_is_sent(door):
    name = new_name()
    with door.stream(f"stream/gated/{name}") as response:
        assert response.readline() == b"first\n"
        door.open_gate(name)
        assert response.read() == b"second\n"


def a_request_and_its_response_stream_at_the_same_time(door):
    with door.begin("POST", "plain/echo", CHUNKED) as connection:
        response = connection.getresponse()
        assert response.readline() == b"ready\n"
        for line in (b"one\n", b"two\n"):
            connection.send(_chunk(line))
            assert response.readline() == line
        connection.send(_chunk(b""))
        assert response.read() == b""


def continue_is_sent_when_the_application_reads(door):
    with door.begin("POST", "digest", EXPECT, ("Content-Length", 4)) as connection:
        with connection.sock.makefile("rb", buffering=0) as reader:
            assert reader.readline().startswith(b"HTTP/1.1 100")
            while reader.readline().strip():
                pass
        connection.send(b"body")
        assert connection.getresponse().read().decode() == digest(b"body")


def continue_is_not_sent_for_a_refused_upload(door):
    with door.begin("POST", "plain/refuse", EXPECT, ("Content-Length", 4)) as connection:
        assert connection.sock.recv(12) == b"HTTP/1.1 413"


def an_unread_body_does_not_reach_the_next_request(door):
    for endpoint, status in [("refuse", 413), ("read_once", 200)] * 3:
        with door.begin("POST", f"plain/{endpoint}", CHUNKED) as connection:
            connection.send(_chunk(b"unread" * 1000))
            assert connection.getresponse().status == status
            with suppress(ConnectionError):
                connection.send(_chunk(b"unread") + _chunk(b""))
            assert door.ask("digest", method="POST", body=b"own")[2].decode() == digest(b"own")


def a_late_send_or_receive_does_not_reach_the_next_request(door):
    for name in (new_name("call"), new_name("task")):
        assert door.ask(f"plain/late/{name}")[2] == b"early"
        with door.begin("POST", "plain/echo", CHUNKED) as connection:
            response = connection.getresponse()
            door.open_gate(name)
            connection.send(_chunk(b"own"))
            door.wait_for_note(name)
            connection.send(_chunk(b""))
            assert response.read() == b"ready\nown"
        assert not door.note(f"{name}-stolen")


def each_request_gets_the_lifespans_state_and_fresh_variables(door):
    for _ in range(3):
        found = door.json("surroundings")
        assert found == {"is_own": True, "has_leftover": False, "variable": "unset"}, found


def a_disconnect_reaches_a_waiting_view(door):
    name = new_name()
    with door.begin("GET", f"wait/{name}"):
        door.wait_for_note(name, "waiting")
    door.wait_for_note(name, "disconnected")


def a_disconnect_ends_a_stream(door):
    name = new_name()
    with door.stream(f"stream/endless/{name}") as response:
        assert response.readline() == b"more\n"
    door.wait_for_note(name, "ended")


def a_broken_upload_does_not_look_complete(door):
    name = new_name()
    door.open_gate(name)
    with door.begin("POST", f"plain/count/{name}", CHUNKED) as connection:
        connection.send(_chunk(b"half"))
        door.wait_for_note(name, 4)
    door.wait_for_note(name, "disconnected")


def a_failure_before_the_response_gives_500(door):
    responses = [door.ask(each) for each in ("fail", "plain/crash", "plain/nothing")]
    assert [status for status, _, _ in responses] == [500] * 3
    return responses


def a_failure_during_the_response_ends_it_as_the_server_does(door):
    endings = []
    for path in ("stream/failing", "plain/unfinished"):
        name = new_name()
        with door.stream(f"{path}/{name}") as response:
            assert response.readline() == b"first\n"
            door.open_gate(name)
            endings.append(_ending(response))
    return endings


def a_background_task_runs_after_the_response(door):
    name = new_name()
    assert door.ask(f"background/{name}")[0] == 200
    assert door.note(name) is None
    door.open_gate(name)
    door.wait_for_note(name, "finished")


def a_stalled_reader_slows_its_own_stream_and_no_other(door):
    name = new_name()
    with door.stream(f"stream/flood/{name}") as response:
        is_slowed = settled(lambda: door.note(name)) < FLOOD_CHUNKS
        assert door.ask("plain/large")[2] == CHUNK * 50
        assert all(response.read(len(CHUNK)) == CHUNK for _ in range(FLOOD_CHUNKS))
        assert response.read() == b""
    return is_slowed


def an_application_that_does_not_read_slows_the_upload(door):
    name = new_name()
    size = len(CHUNK) * FLOOD_CHUNKS
    sent = []

    def upload():
        with door.begin("POST", f"plain/count/{name}", ("Content-Length", size)) as connection:
            for _ in range(FLOOD_CHUNKS):
                sent.append(connection.send(CHUNK))
            return json.load(connection.getresponse())

    with ThreadPoolExecutor() as pool:
        uploading = pool.submit(upload)
        is_slowed = settled(lambda: len(sent)) < FLOOD_CHUNKS
        door.open_gate(name)
        assert uploading.result() == size
    assert is_slowed


def more_than_100_streams_are_open_together(door):
    name = new_name()
    with ExitStack() as stack:
        asked = [stack.enter_context(door.begin("GET", f"stream/gated/{name}")) for _ in range(150)]
        responses = [each.getresponse() for each in asked]
        assert {each.readline() for each in responses} == {b"first\n"}
        door.open_gate(name)
        assert {each.read() for each in responses} == {b"second\n"}
