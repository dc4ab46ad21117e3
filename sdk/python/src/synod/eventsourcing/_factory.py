"""The factory that the library finds in the module."""

from __future__ import annotations

import os

from eventsourcing.dcb.persistence import DCBInfrastructureFactory
from eventsourcing.persistence import InfrastructureFactory
from eventsourcing.utils import Environment, EnvType, resolve_topic

from synod import Client, Endpoint
from synod.eventsourcing._dcb import SynodDCBRecorder
from synod.eventsourcing._recorders import (
    SynodAggregateRecorder,
    SynodApplicationRecorder,
    SynodProcessRecorder,
    SynodSnapshotRecorder,
    SynodTrackingRecorder,
)
from synod.eventsourcing._retention import check_retention


def _address(env: Environment) -> tuple[str | None, str | None]:
    """The endpoint and the socket, both from the most specific place that has either: they may name different logs."""
    variables = dict(env)
    # The library has merged the process's environment with the application's.
    own_variables = {name: value for name, value in variables.items() if os.environ.get(name) != value}
    for prefix in env.create_keys("SYNOD_"):
        for source in (own_variables, variables):
            url, socket = source.get(f"{prefix}ENDPOINT"), source.get(f"{prefix}SOCKET")
            if url or socket:
                return url, socket
    return None, None


class SynodFactory(InfrastructureFactory[SynodTrackingRecorder], DCBInfrastructureFactory[SynodTrackingRecorder]):
    """The recorders of one application, which share a client. Its name, in lower case, is the category of its streams."""

    def __init__(self, env: Environment | EnvType | None) -> None:
        super().__init__(env)
        self.category = self.env.name.lower() or "events"
        url, socket = _address(self.env)
        if url and not url.startswith("unix:"):
            files = (self.env.get(name) or None for name in ("SYNOD_TOKEN_FILE", "SYNOD_CA_FILE"))
            self.client = Client(endpoint=Endpoint(url, *files))
        else:
            self.client = Client(socket or url or None)
        try:
            check_retention(self.client, self.category)
        except BaseException:
            self.client.close()
            raise

    def aggregate_recorder(self, purpose: str = "events") -> SynodAggregateRecorder:
        kind = SynodSnapshotRecorder if purpose == "snapshots" else SynodAggregateRecorder
        return kind(self.client, self.category if purpose == "events" else f"{self.category}.{purpose}")

    def application_recorder(self) -> SynodApplicationRecorder:
        return SynodApplicationRecorder(self.client, self.category)

    def tracking_recorder(
        self, tracking_recorder_class: type[SynodTrackingRecorder] | None = None
    ) -> SynodTrackingRecorder:
        topic = self.env.get(self.TRACKING_RECORDER_TOPIC)
        kind: type[SynodTrackingRecorder] = tracking_recorder_class or (
            resolve_topic(topic) if topic else SynodTrackingRecorder
        )
        if not issubclass(kind, SynodTrackingRecorder):
            raise TypeError(f"the tracking recorder must be a subclass of SynodTrackingRecorder, not {kind.__name__}")
        return kind(self.client, self.category)

    def process_recorder(self) -> SynodProcessRecorder:
        return SynodProcessRecorder(self.client, self.category)

    def dcb_recorder(self) -> SynodDCBRecorder:
        return SynodDCBRecorder(self.client, f"{self.category}.dcb")

    def close(self) -> None:
        self.client.close()
