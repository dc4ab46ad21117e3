"""The library's exceptions for the errors of the log."""

from collections.abc import Iterator
from contextlib import contextmanager

from eventsourcing.persistence import DataError, IntegrityError, OperationalError

from synod import ConditionFailedError, Reason, SynodError


@contextmanager
def translated_errors() -> Iterator[None]:
    """Raises the library's exception, with the SynodError as its cause. It is also a decorator."""
    try:
        yield
    except ConditionFailedError as error:
        raise IntegrityError(str(error)) from error
    except SynodError as error:
        is_bad_data = error.reason in (Reason.INVALID, Reason.TOO_LARGE)
        raise (DataError if is_bad_data else OperationalError)(str(error)) from error
