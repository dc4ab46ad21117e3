"""The unary requests of one replica to the service `Machines`."""

from __future__ import annotations

from typing import Any, cast

from synod._connection import Connection
from synod._errors import AttemptError, NotAppendedError, Reason, Resource, SynodError
from synod._threads import Scope
from synod.v1 import log_pb2, machines_pb2

#: Seconds for a report. It is not retried, since a new stream repeats what the member still needs.
_REPORT_TIMEOUT = 10.0


class MachineService:
    """Sends requests in the name of a replica."""

    def __init__(self, connection: Connection, name: str, replica: int) -> None:
        self._connection, self._name, self._replica = connection, name, replica

    def report(
        self, scope: Scope, report: machines_pb2.ReportReplicaRequest, timeout: float = _REPORT_TIMEOUT
    ) -> machines_pb2.ReportReplicaResponse:
        """Makes one attempt, which may raise AttemptError."""
        report.name, report.replica = self._name, self._replica
        response, _ = self._connection.attempt(scope, self._connection.machines.ReportReplica, report, timeout)
        return cast(machines_pb2.ReportReplicaResponse, response)

    def read_index(self, timeout: float) -> int:
        """The index that a linearizable query must wait for."""
        request = machines_pb2.SyncReplicaRequest(name=self._name, replica=self._replica)
        method = self._connection.machines.SyncReplica
        return int(
            self._connection.retry(lambda scope, left: self._attempt(scope, method, request, left), timeout).index
        )

    def admit(self, command: log_pb2.NewEntry, timeout: float) -> None:
        """Returns when every live replica can apply the command. Otherwise it raises NotAppendedError."""
        request = machines_pb2.AdmitCommandRequest(name=self._name, type=command.type, tags=command.tags)
        refusal: AttemptError | None = None

        def attempt(scope: Scope, left: float) -> None:
            nonlocal refusal
            try:
                self._attempt(scope, self._connection.machines.AdmitCommand, request, left)
            except AttemptError as failed:
                if failed.resource is Resource.MACHINE:
                    refusal = failed
                # The member's refusal names the pod that is in the way, which a timeout of the last attempt does not.
                raise refusal if refusal and failed.reason is Reason.DEADLINE else failed from None

        try:
            self._connection.retry(attempt, timeout)
        except SynodError as error:
            raise not_appended(error) from error

    def _attempt(self, scope: Scope, method: Any, request: Any, timeout: float) -> Any:
        try:
            return self._connection.attempt(scope, method, request, timeout)[0]
        except AttemptError as failed:
            if (failed.reason, failed.resource) == (Reason.NOT_FOUND, Resource.MACHINE):
                # The follower is about to open its stream again, so the request can be retried.
                raise AttemptError(Reason.UNAVAILABLE, failed.message, resource=Resource.MACHINE) from None
            raise


def not_appended(error: SynodError) -> NotAppendedError:
    """The error of a proposal that has failed before its append was submitted."""
    return NotAppendedError(
        error.reason, error.message, resource=error.resource, metadata=error.metadata, retry_after=error.retry_after
    )
