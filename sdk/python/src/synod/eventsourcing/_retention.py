"""Rejects retention rules that would remove an application's data without an error.

The log takes a rule as a promise that its streams make sense without their expired entries. The library's streams do not:
a follower would skip expired events, and repeat events after its tracking record has expired.
"""

from __future__ import annotations

from eventsourcing.persistence import ProgrammingError

from synod import Client
from synod.eventsourcing._errors import translated_errors


@translated_errors()
def check_retention(client: Client, category: str) -> None:
    """Raises ProgrammingError for such a rule. A grant without `allConsumers` sees no rules, and always passes."""
    # The status is the member's own. After a linearizable read, it has the newest rules.
    client.tail()
    connection = client._connection
    status, _ = connection.retry(connection.status, None)
    rules = {rule.category: rule for rule in status.history.policy.rules if not rule.types}
    tracking = f"{category}.tracking"
    for name in (category, f"{category}.dcb", tracking):
        # A rule without a category covers all that have none of their own.
        rule = rules.get(name, rules.get(""))
        if rule is None or rule.forever or (name == tracking and rule.keep_last):
            continue
        raise ProgrammingError(
            f"the retention rule for the category {name} removes entries that the application needs: "
            f"give it the rule {{category: {name}, keep: forever}}"
        )
