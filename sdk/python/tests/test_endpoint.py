"""The choice of a socket or an endpoint. The conformance suite covers tokens and grants."""

from pathlib import Path

import pytest

import synod
from synod import Endpoint
from synod._endpoint import Target


@pytest.mark.parametrize(
    ("endpoint", "message"),
    [
        (Endpoint("shop:7402"), "https://HOST:PORT"),
        (Endpoint("https://shop"), "https://HOST:PORT"),
        (Endpoint("https://me:secret@shop:7402"), "https://HOST:PORT"),
        (Endpoint("https://shop:7402"), "SYNOD_CA_FILE"),
        (Endpoint("https://shop:7402", ca_file=__file__), "no PEM certificate"),
        (Endpoint("http://shop:7402", token_file=__file__), "only to loopback"),
        (Endpoint("http://[::1]:7402", token_file="/missing"), "token file /missing"),
        (Endpoint("http://localhost:7402", token_file=__file__), "one token"),
    ],
)
def test_misconfiguration_is_explained(endpoint: Endpoint, message: str) -> None:
    with pytest.raises(ValueError, match=message) as raised:
        synod.Client(endpoint=endpoint)
    assert "secret" not in str(raised.value)


def test_files_may_come_from_windows(tmp_path: Path) -> None:
    path = tmp_path / "token"
    endpoint = Endpoint("http://localhost:7402", token_file=path)
    path.write_text("secret\r\n\r\n", encoding="utf-8-sig")
    token = Target(None, endpoint).token
    assert token is not None
    assert token.get() == "secret"
    path.write_text("secret", encoding="utf-16")
    with pytest.raises(ValueError, match="UTF-16"):
        Target(None, endpoint)
