"""An order service. Synod is its event store, its job queue, its timers and its message bus."""

import asyncio
import json
import os
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Annotated

import httpx
import read_model
from fastapi import FastAPI, Header, HTTPException
from fastapi.responses import FileResponse, JSONResponse, StreamingResponse
from pydantic import Field

from synod import Aggregate, CompactedError, Last, NewEntry, Query, SynodError
from synod.aio import AsyncClient

PAYMENT_TIMEOUT = timedelta(minutes=15)
EVENTS = ["placed", "paid", "cancelled"]
WEBHOOK_URL = os.environ["WEBHOOK_URL"]
Id = Annotated[str, Field(pattern=r"^[a-z0-9-]{1,64}$")]

log = AsyncClient()
http = httpx.AsyncClient(timeout=10)


def evolve(orders, event):
    order = json.loads(event.payload)
    return {**orders, order["id"]: {**order, "state": event.type}} if event.type in EVENTS else orders


# The aggregate is a customer's orders, so one tombstone erases them with their timers and webhooks.
ORDERS = Aggregate(dict, evolve)


def new_event(type, order, **options):
    return NewEntry(json.dumps({"id": order["id"], "item": order["item"]}), type=type, **options)


async def cancel_if_unpaid(job):
    order = json.loads(job.entry.payload)

    def decide(orders):
        return [new_event("cancelled", order)] if orders.get(order["id"], {}).get("state") == "placed" else []

    await log.stream(job.entry.tag_of("customer")).decide(ORDERS, decide, ack=job)


async def send_webhook(job):
    event = job.entry
    body = {"customer": event.id_of("customer"), "type": event.type, **json.loads(event.payload)}
    key = f"{await log.log_id()}-{event.index}"  # A job can run twice.
    (await http.post(WEBHOOK_URL, json=body, headers={"Idempotency-Key": key})).raise_for_status()


@asynccontextmanager
async def lifespan(app):
    async with log, http:
        timeouts, webhooks = log.queue("orders/timeouts"), log.queue("orders/webhooks")
        events = Query(types=EVENTS, categories=["customer"])
        await timeouts.create(Query(types=["payment-due"]))
        await webhooks.create(events, order_by="customer:", max_attempts=20, on_dead_letter="block")
        await read_model.create()
        loops = [
            timeouts.work(cancel_if_unpaid, concurrency=4),
            webhooks.work(send_webhook, concurrency=16),
            log.project(events, read_model, consumer="orders/read-model"),
        ]
        app.state.tasks = [asyncio.create_task(loop) for loop in loops]
        yield
        for task in app.state.tasks:
            task.cancel()
        await asyncio.wait(app.state.tasks)


app = FastAPI(lifespan=lifespan)


@app.exception_handler(SynodError)
async def unavailable(_, error):
    return JSONResponse({"detail": str(error)}, 503)  # Every request is safe to retry.


@app.put("/customers/{customer}/orders/{id}", status_code=204)
async def place(customer: Id, id: Id, item: Annotated[str, Field(pattern=r"^[^\x00]{0,200}$")]):
    order = {"id": id, "item": item}  # PostgreSQL cannot store a NUL character.

    def decide(orders):
        if id not in orders:
            return [new_event("placed", order), new_event("payment-due", order, delay=PAYMENT_TIMEOUT)]
        if orders[id]["item"] != item:
            raise HTTPException(409, "another order has this id")
        return []

    await log.stream(f"customer:{customer}").decide(ORDERS, decide)


@app.put("/customers/{customer}/orders/{id}/payment", status_code=204)
async def pay(customer: Id, id: Id):
    def decide(orders):
        if id not in orders:
            raise HTTPException(404, "there is no such order")
        if orders[id]["state"] == "cancelled":
            raise HTTPException(409, "the order was cancelled")
        return [] if orders[id]["state"] == "paid" else [new_event("paid", orders[id])]

    await log.stream(f"customer:{customer}").decide(ORDERS, decide)


@app.delete("/customers/{customer}", status_code=204)
async def erase(customer: Id):
    await log.stream(f"customer:{customer}").delete(erase=True)


@app.get("/customers/{customer}/orders")
async def list_orders(customer: Id):
    return await read_model.orders_of(customer)


@app.get("/customers/{customer}/events")
async def live_events(customer: Id, last_event_id: Annotated[str, Header(pattern=r"^[\w-]*:[0-9]{1,18}$")] = ":0"):
    log_id, (seen_log_id, index) = await log.log_id(), last_event_id.split(":")
    query = Query(types=EVENTS, tags=[f"customer:{customer}"])

    async def server_sent_events():
        resumed = None
        # After a restore, the log has a new id, and the same index is another event.
        if seen_log_id == log_id:
            with suppress(CompactedError):  # The page may have missed an erasure.
                resumed = await log.subscribe(int(index) + 1, query=query)
        if not resumed:
            yield "event: reset\ndata:\n\n"
        async with resumed or await log.subscribe(Last(20), query=query) as events:
            async for event in events:
                data = {"type": "erased"} if event.tombstone else {"type": event.type, **json.loads(event.payload)}
                yield f"id: {log_id}:{event.index}\ndata: {json.dumps(data)}\n\n"

    return StreamingResponse(server_sent_events(), media_type="text/event-stream")


@app.get("/customers/{customer}/")
async def page(customer: Id):
    return FileResponse(Path(__file__).with_name("page.html"))


@app.get("/healthz")
async def health():
    for task in app.state.tasks:
        if task.done():
            task.result()  # It raises the error that ended the loop.
