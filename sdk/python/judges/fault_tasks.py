"""The Celery application of test_celery_faults.py. Its broker is $CELERY_BROKER_URL."""

import ctypes
import os
import time

from celery import Celery

import synod.celery  # noqa: F401

LEASE = 10

app = Celery("fault_tasks")
app.conf.update(broker_transport_options={"lease": LEASE}, worker_proc_alive_timeout=120)


def record(file, name):
    with open(file, "a") as names:
        names.write(f"{name}\n")


def run(name):
    """Waits for the file `go`, and then takes half a second."""
    record("starts", name)
    while not os.path.exists("go"):
        # Like a query of psycopg2, this releases the GIL, but stops all greenlets.
        ctypes.CDLL(None).usleep(100_000) if os.path.exists("block") else time.sleep(0.1)
    time.sleep(0.5)
    record("ends", name)


app.task(name="early")(run)
app.task(name="late", acks_late=True)(run)


@app.task(name="send")
def send(kind, name, queue):
    app.send_task(kind, [name], queue=queue)
