"""Rooms of python-socketio, without a message queue."""

from urllib.parse import parse_qs

import socketio

# A polling client takes until the next ping to disconnect.
sio = socketio.AsyncServer(async_mode="asgi", ping_interval=2)


def room_of(sid):
    return parse_qs(sio.get_environ(sid)["QUERY_STRING"])["room"][0]


@sio.event
async def connect(sid, environ):
    await sio.enter_room(sid, room_of(sid))


@sio.event
async def say(sid, text):
    await sio.emit("said", text, room=room_of(sid))
