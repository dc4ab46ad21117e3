"""The orders of all customers in SQL: in a SQLite file, or in a PostgreSQL database that all replicas share."""

import asyncio
import json
import os
import sqlite3
from contextlib import closing, contextmanager
from functools import partial

DATABASE = os.environ.get("DATABASE", "orders.db")
IS_POSTGRESQL = DATABASE.startswith(("postgresql://", "postgres://"))
if IS_POSTGRESQL:
    import psycopg


@contextmanager
def transaction():
    """Yields a function that executes a statement."""
    if IS_POSTGRESQL:
        # A replica that hangs in a transaction must not block its successor.
        with psycopg.connect(DATABASE, options="-c idle_in_transaction_session_timeout=10s") as db:
            yield lambda statement, *values: db.execute(statement.replace("?", "%s"), values)
    else:
        with closing(sqlite3.connect(DATABASE)) as db, db:
            db.execute("PRAGMA secure_delete = ON")
            yield lambda statement, *values: db.execute(statement, values)


def in_thread(function):
    """Makes a blocking function async."""
    return partial(asyncio.to_thread, function)


@in_thread
def create():
    with transaction() as sql:
        if IS_POSTGRESQL:
            sql("SELECT pg_advisory_xact_lock(1)")  # Replicas may start at the same time.
        sql("CREATE TABLE IF NOT EXISTS orders (customer TEXT, id TEXT, item TEXT, state TEXT, UNIQUE (customer, id))")
        sql("CREATE TABLE IF NOT EXISTS progress AS SELECT '' AS position")


@in_thread
def position():
    with transaction() as sql:
        return sql("SELECT position FROM progress").fetchone()[0]


def swap_position(sql, previous, new):
    """Returns False if another replica has written since `previous`. Otherwise others wait for this transaction."""
    return sql("UPDATE progress SET position = ? WHERE position = ?", new, previous).rowcount == 1


@in_thread
def apply(batch):
    with transaction() as sql:
        if not swap_position(sql, batch.previous, batch.position):
            return False
        for event in batch.entries:
            customer = event.id_of("customer")
            if event.tombstone:
                sql("DELETE FROM orders WHERE customer = ?", customer)
                continue
            order = json.loads(event.payload)
            if event.type == "placed":
                sql("INSERT INTO orders VALUES (?, ?, ?, 'placed')", customer, order["id"], order["item"])
            else:
                sql("UPDATE orders SET state = ? WHERE customer = ? AND id = ?", event.type, customer, order["id"])
        return True


@in_thread
def reset(previous):
    """All replicas were down until an erasure had been purged, so the table is rebuilt."""
    with transaction() as sql:
        if not swap_position(sql, previous, ""):
            return False
        sql("DELETE FROM orders")
        return True


@in_thread
def orders_of(customer):
    with transaction() as sql:
        rows = sql("SELECT id, item, state FROM orders WHERE customer = ? ORDER BY id", customer)
        return [{"id": id, "item": item, "state": state} for id, item, state in rows]
