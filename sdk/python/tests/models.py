"""A read model, and a wait, for tests."""

import time
from collections.abc import Callable


class MemoryModel:
    """Has the indexes of its entries. Further methods are given by name."""

    def __init__(self, stored="", **methods):
        self.stored, self.indexes = stored, []
        vars(self).update(methods)

    def position(self):
        return self.stored

    def apply(self, batch):
        assert batch.previous == self.stored
        self.stored = batch.position
        self.indexes += [entry.index for entry in batch.entries]
        return True


def eventually(condition: Callable[[], object]) -> None:
    """Waits up to a minute for the condition."""
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)
