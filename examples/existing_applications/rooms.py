"""Channels with only its in-memory layer, which works if each group belongs to one room."""

from channels.generic.websocket import AsyncWebsocketConsumer
from channels.routing import ProtocolTypeRouter, URLRouter
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.urls import path

from uring.integrations.asgi import Router

settings.configure(CHANNEL_LAYERS={"default": {"BACKEND": "channels.layers.InMemoryChannelLayer"}})


class Member(AsyncWebsocketConsumer):
    async def connect(self):
        self.room = self.scope["url_route"]["kwargs"]["room"]
        await self.channel_layer.group_add(self.room, self.channel_name)
        await self.accept()

    async def receive(self, text_data):
        await self.channel_layer.group_send(self.room, {"type": "said", "text": text_data})

    async def said(self, event):
        await self.send(event["text"])


sockets = URLRouter([path("ws/rooms/<room>/", Member.as_asgi())])
protocols = ProtocolTypeRouter({"http": get_asgi_application(), "websocket": sockets})
application = Router(protocols, "rooms", key="/ws/rooms/{key}")
