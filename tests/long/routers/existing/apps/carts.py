"""Shopping carts in a global dictionary."""

from collections import defaultdict
from typing import Annotated

from fastapi import Cookie, FastAPI

api = FastAPI()
carts = defaultdict(list)


@api.post("/items/{item}")
async def add(item: str, cart: Annotated[str, Cookie()]):
    carts[cart].append(item)
    return carts[cart]
