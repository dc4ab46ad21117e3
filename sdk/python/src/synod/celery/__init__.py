"""A broker for Celery. Import this module, and set the broker's URL to `synod://`.

It needs the extra `synod-client[celery]`. docs/guides/celery.md describes it.
"""

from typing import Any

from celery import signals
from kombu.transport import TRANSPORT_ALIASES

from synod.celery._transport import Transport

__all__ = ["Transport"]


def _add_worker_step(sender: Any, **_: object) -> None:
    # Producers need not import Celery's worker.
    from celery.worker.consumer.mingle import Mingle

    from synod.celery._worker import WorkerStep

    # A new worker asks the others for the revoked tasks only if its transport is in this set.
    Mingle.compatible_transports.add(Transport.driver_type)
    sender.app.steps["consumer"].add(WorkerStep)


TRANSPORT_ALIASES["synod"] = "synod.celery:Transport"
signals.worker_init.connect(_add_worker_step)
