"""A large upload, many sockets, and many short-lived keys."""

import json

from tests.long.routers.load import COUNTERS, for_each, new_session, no_failures, post
from tests.long.routers.site import megabytes
from tests.support.servers import HOST


async def upload(site):
    async def content(count):
        for _ in range(count):
            yield bytes(1 << 20)

    await site.add(2, COUNTERS)
    async with new_session() as session:
        owner = (await post(session, site.url, "k")).data["pid"]
        url = next(f"http://{HOST}:{each.port}" for each in site.workers if each.pid != owner)
        await post(session, url, "k")
        before = [megabytes(each) for each in site.workers]
        reply = await post(session, url, "k", data=content(1024))
    added = [
        round(megabytes(it, "VmHWM") - n, 1) for it, n in zip(site.workers, before, strict=True)
    ]
    return [
        ("1 GB has arrived", reply.status == 200 and reply.data["size"] == 1 << 30),
        (f"the workers grew by {added} MB", max(added) <= 16),
    ]


async def sockets(site):
    async def echoes(socket):
        await socket.send_str("hello")
        return (await socket.receive()).data == "hello"

    await site.add(2, COUNTERS)
    async with new_session() as session:
        replies = await for_each(range(5000), lambda key: post(session, site.url, key))
        urls = [f"{site.url}/counters/{key}" for key in range(2000)]
        opened = await for_each(urls, session.ws_connect)
        count = sum(await for_each(opened, echoes))
        memory = [round(megabytes(each)) for each in site.workers]
    return [no_failures(replies), (f"{count} sockets echo, in {memory} MB", count == 2000)]


async def churn(site, keys):
    await site.add(2, COUNTERS, OPTIONS=json.dumps({"idle": 0.1}))
    replies, memory = [], []
    async with new_session() as session:
        for tenth in range(10):
            batch = range(tenth, keys, 10)
            replies += await for_each(batch, lambda key: post(session, site.url, key))
            memory.append(round(sum(map(megabytes, site.workers))))
    # Each entry remembers 20,000 owners, which takes the first 40,000 keys.
    return [no_failures(replies), (f"memory levels off: {memory} MB", memory[-1] - memory[5] <= 8)]
