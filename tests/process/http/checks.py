"""What every answer must be, beside what the OpenAPI document says of it."""

from contextlib import suppress

import schemathesis

# A call that was given little time may end so; nothing else may end as a server's error.
LATE = {("503", "OUTCOME_UNKNOWN"), ("503", "NO_LEADER"), ("503", "BEHIND"), ("504", "DEADLINE")}


@schemathesis.check
def says_why(ctx, response, case):
    """A failure is a problem with a reason, and never this server's fault."""
    if response.status_code < 400:
        return
    # The HTTP server rejects a header section of more than 16 KiB before the API sees it.
    if response.status_code == 431 and len(response.request.url) > 15_000:
        return
    kind = (response.headers.get("content-type") or [""])[0]
    assert kind == "application/problem+json", f"{response.status_code} as {kind!r}"
    problem = response.json()
    assert problem["status"] == response.status_code, problem
    assert problem["reason"] not in ("INTERNAL", "DAMAGED", "UNSPECIFIED", "TRANSPORT"), problem
    # An upload with a wrong digest or offset is to be sent again.
    is_bad_upload = problem["reason"] == "INTERRUPTED" and problem["resource"] in ("CHECKPOINT", "TRANSFER")
    if response.status_code >= 500 and not is_bad_upload:
        given = (case.query or {}).get("timeout_ms")
        told = (case.query or {}).get("consistency"), given
        assert (str(response.status_code), problem["reason"]) in LATE, (problem, told)
        assert given is not None or problem["reason"] == "BEHIND", (problem, told)


@schemathesis.hook
def before_call(ctx, case, kwargs):
    """A read waits for `at_least` until its timeout, and a claim or a lock for `wait_ms`: maybe longer than the tester."""
    query = case.query or {}
    timeout = str(query.get("timeout_ms"))
    if "at_least" in f"{query}{case.body}" and timeout.isascii() and timeout.isdecimal() and 1_000 < int(timeout) <= 600_000:
        query["timeout_ms"] = 1_000
    for fields in (query, case.body):
        with suppress(KeyError, TypeError, ValueError, OverflowError):
            if 10 < float(fields["wait_ms"]) <= 300_000:
                fields["wait_ms"] = type(fields["wait_ms"])(10)
