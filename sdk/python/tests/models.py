"""A read model for tests."""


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
