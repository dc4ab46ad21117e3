"""A persistence module for the library `eventsourcing`: set PERSISTENCE_MODULE=synod.eventsourcing.

It needs the extra `synod-client[eventsourcing]`. docs/guides/python-eventsourcing.md describes it.
"""

from synod.eventsourcing._dcb import SynodDCBRecorder
from synod.eventsourcing._factory import SynodFactory
from synod.eventsourcing._recorders import (
    SynodAggregateRecorder,
    SynodApplicationRecorder,
    SynodProcessRecorder,
    SynodTrackingRecorder,
)

__all__ = [
    "SynodAggregateRecorder",
    "SynodApplicationRecorder",
    "SynodDCBRecorder",
    "SynodFactory",
    "SynodProcessRecorder",
    "SynodTrackingRecorder",
]
