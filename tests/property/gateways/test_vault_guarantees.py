"""After any request, an object is recoverable, not exportable, and readable if it is listed."""

import pytest
from support.vault_guarantees.objects import STATES
from support.vault_guarantees.sweep import ROLES, Sweep

VAULTS = {"retention": {"azure_vault": True}, "protected": {"azure_vault": True, "purge_protection": True}}


@pytest.mark.parametrize(
    ("state", "vault", "role"),
    [
        ("secrets limited", "protected", "root"),
        ("secrets live", "retention", "all-but-purge"),
        ("keys deletable", "retention", "all-but-purge"),
        ("keys deleted", "protected", "root"),
        ("certificates deleted", "protected", "root"),
    ],
)
async def test_guarantees_hold_on_the_routes_of_an_object(state: str, vault: str, role: str) -> None:
    sweep = await Sweep(state, VAULTS[vault]).prepare()
    assert await sweep.violations(role) == []
    assert len(sweep.changes) > 10


@pytest.mark.exhaustive
@pytest.mark.vault_mode(True)
@pytest.mark.parametrize("vault", VAULTS)
@pytest.mark.parametrize("state", STATES)
async def test_guarantees_hold_on_every_route_for_every_role(state: str, vault: str) -> None:
    sweep = await Sweep(state, VAULTS[vault]).prepare(everything=True)
    for role in ROLES:
        assert await sweep.violations(role) == [], role
    assert {change.split()[0] for change in sweep.changes} >= {"vault", "grpc", "azure"}


async def test_aws_recovery_window_holds_without_the_purge_right() -> None:
    sweep = await Sweep("secrets deleted", None).prepare()
    assert await sweep.violations("all-but-purge") == []
    assert "aws RestoreSecret x" in sweep.changes


@pytest.mark.exhaustive
@pytest.mark.parametrize("settings", [None, {}], ids=["window of the request", "window of the mount"])
async def test_aws_recovery_window_holds_on_every_route_for_every_role(settings: dict[str, bool] | None) -> None:
    sweep = await Sweep("secrets deleted", settings).prepare(everything=True)
    for role in ROLES:
        assert await sweep.violations(role) == [], role


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ("secrets limited", ["aws PutSecretValue x: lost", "kv/restore prune=True: lost", "secret/import/x: lost"]),
        ("keys live", ["config exportable=True: exportable", "delete sys/mounts/transit: lost"]),
        ("certificates deleted", ["delete sys/mounts/pki: lost"]),
    ],
)
async def test_sweep_finds_what_purge_protection_alone_allows(state: str, expected: list[str]) -> None:
    found = "\n".join(await (await Sweep(state, {"purge_protection": True}).prepare()).violations("root"))
    assert [text for text in expected if text not in found] == [], found
