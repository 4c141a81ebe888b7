"""A web service with a peer. Run `fastapi dev examples/fastapi_app.py`, and open /docs there."""

from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException

import gossipbook.aio


@asynccontextmanager
async def lifespan(app: FastAPI):
    key = gossipbook.Keypair.generate()
    tea = gossipbook.Market("TEA")
    genesis = gossipbook.Genesis("tea", [tea], {"me": key.peer_id}, witnesses=[key.peer_id])
    async with gossipbook.aio.open_peer(genesis, key) as app.state.peer:
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/orders")
async def place(side: gossipbook.Side, price: str, quantity: str) -> str:
    try:
        order = gossipbook.LimitOrder("TEA", side, price=price, quantity=quantity)
        return str(await app.state.peer.place(order, retry=True))
    except gossipbook.InvalidCommand as error:
        raise HTTPException(422, str(error)) from None


@app.get("/book")
async def book() -> dict[str, list[gossipbook.PriceLevel]]:
    return dict(zip(["bids", "asks"], await app.state.peer.depth("TEA"), strict=True))
