"""A broker for Celery. Import this module, and set the broker's URL to `synod://`.

It needs the extra `synod-client[celery]`. docs/guides/celery.md describes it.
"""

from celery import signals
from kombu.transport import TRANSPORT_ALIASES

from synod.celery._transport import Transport

__all__ = ["Transport"]


def _enable_mingle(**_: object) -> None:
    """Lets a new worker ask the others for the revoked tasks. Celery does that only for the transports in this set."""
    from celery.worker.consumer.mingle import Mingle

    Mingle.compatible_transports.add(Transport.driver_type)


TRANSPORT_ALIASES["synod"] = "synod.celery:Transport"
signals.worker_init.connect(_enable_mingle)
