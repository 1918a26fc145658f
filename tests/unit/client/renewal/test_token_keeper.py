"""The renewal of a given token, the splay, and the checks of a login's arguments. Nothing is sent."""

import math
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from holdfast.client import AppRole, Auth, Certificate, Client, ClientConfig, Jwt, LocalError, TokenFile, Userpass
from holdfast.client.renewal.schedule import Splay
from holdfast.client.renewal.token_keeper import TokenKeeper
from holdfast.proto.errors import OutcomeUnknown, Overloaded, PermissionDenied, Unavailable


def renewals(ttl: int, *answers: int | Exception, **lookup: Any) -> tuple[list[float], list[str]]:
    """Keep a given token on a virtual clock until the keeper stops. Return the times of renewals, and the warnings."""
    logical, times, warnings, pending = mock.Mock(), list[float](), list[str](), list(answers)
    clock = mock.Mock(return_value=0.0)

    def renew(_path: str) -> mock.Mock:
        times.append(clock())
        if isinstance(answer := pending.pop(0), Exception):
            raise answer
        return mock.Mock(auth={"lease_duration": answer, "renewable": True})

    def wait(timeout_s: float) -> None:
        if (result := keeper._own._result) is not None:
            result.exception(60)
        else:
            clock.return_value += max(timeout_s, 1e-9)

    logical.read.return_value.data = {"ttl": ttl, "renewable": ttl > 0, **lookup}
    logical.write = renew
    keeper = TokenKeeper(None, lambda: nullcontext(logical), clock, warn=warnings.append)
    keeper._wakeup = mock.Mock(wait=wait)
    keeper._keep()
    assert not pending
    return times, warnings


def test_token_is_renewed_with_jitter_until_its_maximum_ttl() -> None:
    (first, second, third), [warning] = renewals(90, 90, 30, 0)
    assert 45 <= first < 60.1
    assert 45 <= second - first < 60.1
    assert 15 <= third - second < 20.1
    assert "expires in 0 s" in warning
    assert renewals(90, 0)[0] != [first]
    assert renewals(0) == ([], [])


@pytest.mark.parametrize("lookup", [{"num_uses": 5}, {"renewable": False}])
def test_unrenewed_token_warns_that_its_leases_expire(lookup: dict[str, int]) -> None:
    assert "expires in 90 s, along with all its leases" in renewals(90, **lookup)[1][0]


def test_failed_renewal_is_retried_with_backoff() -> None:
    times, _ = renewals(90, Unavailable("away"), OutcomeUnknown("was it done?"), Overloaded("quota"), 0)
    first, second, third = (later - earlier for earlier, later in zip(times, times[1:], strict=False))  # noqa: RUF007
    assert first < second < third


def test_denied_renewal_warns_of_the_expiry() -> None:
    assert "not renewed" in renewals(90, PermissionDenied("no"))[1][0]


@pytest.mark.parametrize(("deadline_s", "due_s"), [(math.inf, 130), (140, 110), (-math.inf, 100)])
def test_splay_ends_well_before_the_lease(deadline_s: float, due_s: float) -> None:
    splay = Splay(60, lambda: 0.5)
    assert not splay.admits(0, is_wanted=False, deadline_s=deadline_s)
    times = (now_s for now_s in range(100, 200) if splay.admits(now_s, is_wanted=True, deadline_s=deadline_s))
    assert (next(times), splay.due_s) == (due_s, math.inf)


@pytest.mark.parametrize(
    "make",
    [
        lambda: AppRole(""),
        lambda: AppRole("r", "s", secret_id_file="file"),
        lambda: AppRole("r", secret_id_file=""),
        lambda: AppRole("r", mount="/"),
        lambda: Userpass("ada"),
        lambda: Userpass("ada/x", "p"),
        lambda: Jwt("web"),
        lambda: TokenFile(""),
        lambda: Certificate(cert_file="web.crt"),
        Certificate,
        lambda: "a token",
    ],
)
def test_incomplete_login_is_rejected_at_once(make: Callable[[], Auth]) -> None:
    with pytest.raises(LocalError):
        Client(ClientConfig(), auth=make())


def test_password_file_keeps_its_spaces_and_outlasts_a_rewrite(tmp_path: Path) -> None:
    file = tmp_path / "password"
    auth = Userpass("ada", password_file=file)
    for content in (" s3cr3t \r\n", ""):
        file.write_text(content)
        assert auth.request() == ("login/ada", {"password": " s3cr3t "})
    assert "s3cr3t" not in repr(auth)
