"""The Celery application of test_celery.py. Each run of a task adds a line to the file `runs`."""

import os
import time
from pathlib import Path

from celery import Celery

import synod.celery  # noqa: F401

LEASE = 10

app = Celery("tasks", broker="synod://")
app.conf.update(broker_transport_options={"lease": LEASE}, task_acks_late=True, worker_prefetch_multiplier=1)
app.conf.update(worker_proc_alive_timeout=120, worker_direct="WORKER_DIRECT" in os.environ)


@app.task(bind=True)
def note(task, name, until_file=None):
    with Path("runs").open("a") as runs:
        print(name + ("-again" if task.request.delivery_info["redelivered"] else ""), file=runs)
    while until_file and not os.path.exists(until_file):
        time.sleep(0.1)
