"""A stand-in for your sources: ``python feed.py``."""

import json

from klein import Klein

app = Klein()
EVENTS = [{"offset": n, "key": f"user-{n % 10}", "amount": 1} for n in range(1, 1001)]


@app.route("/")
def read(request):
    after = int(request.args[b"after"][0])
    return json.dumps(EVENTS[after : after + 500])


if __name__ == "__main__":
    app.run("127.0.0.1", 8004)
