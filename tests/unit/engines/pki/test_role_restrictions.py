"""A role certifies only the addresses that it allows, and its usages restrict or are rejected."""

from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.feature_levels import set_level
from support.node.pki import WEB, issued, pki

from holdfast.engines.pki import engine
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.feature_level import FeatureLevel

NO_FLAGS = {"server_flag": False, "client_flag": False}


async def certified(node: CoreNode) -> list[str]:
    """Return the addresses that the role certifies."""
    found = []
    for address in ("127.0.0.1", "::1", "10.96.0.1", "::1,10.96.0.1"):
        try:
            await issued(node, ip_sans=address)
        except InvalidArgument:
            continue
        found.append(address)
    return found


@pytest.mark.parametrize(
    ("settings", "count"),
    [
        ({}, 2),
        ({"allow_localhost": False}, 0),
        ({"allow_ip_sans": False}, 0),
        ({"allow_ip_sans": True}, 4),
        ({"allow_any_name": True}, 4),
        ({"allow_any_name": True, "allow_ip_sans": False}, 0),
    ],
)
async def test_addresses_beyond_loopback_must_be_allowed(settings: dict[str, Any], count: int) -> None:
    node = await pki(WEB | settings)
    addresses = await certified(node)
    assert len(addresses) == count
    await node.ask("patch", "pki/roles/r", {"ttl": "1h"})
    assert await certified(node) == addresses


async def test_loopback_addresses_wait_until_every_node_knows_the_rule() -> None:
    node = await pki()
    await set_level(node, FeatureLevel.V0_9)
    await node.ask("update", "pki/roles/r", WEB)
    assert await certified(node) == []


async def test_a_patch_that_withdraws_any_name_withdraws_the_addresses_that_followed_from_it() -> None:
    node = await pki(WEB | {"allow_any_name": True})
    await node.ask("patch", "pki/roles/r", {"allow_any_name": False})
    assert await certified(node) == ["127.0.0.1", "::1"]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("key_usage", ","),
        ("key_usage", "DigitalSignatur"),
        ("ext_key_usage", [""]),
        ("ext_key_usage", "ClientAuht"),
        ("ext_key_usage_oids", " "),
    ],
)
async def test_usages_that_leave_none_are_rejected(name: str, value: Any) -> None:
    node = await pki()
    csr = (await node.ask("update", "pki/intermediate/generate/internal", {"common_name": "a", "key_type": "ec"}))[
        "csr"
    ]
    for path, data in (("pki/roles/new", NO_FLAGS), ("pki/sign-verbatim", {"csr": csr})):
        with pytest.raises(InvalidArgument, match=name):
            await node.ask("update", path, data | {name: value})
        await node.ask("update", path, data | {name: []})


async def test_blank_extended_usages_are_dropped_beside_a_flag() -> None:
    node = await pki(WEB | {"ext_key_usage": [""]})
    assert (await node.ask("read", "pki/roles/r"))["ext_key_usage"] == []


@pytest.mark.parametrize(("name", "check"), [("key_usage", "check_key_usage"), ("ext_key_usage", "check_purposes")])
async def test_a_stored_role_without_a_known_usage_issues_nothing(name: str, check: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(engine, check, lambda _role: None)
        node = await pki(WEB | NO_FLAGS | {name: "Misspelled"})
    assert (await node.ask("read", "pki/roles/r"))[name] == ["Misspelled"]
    with pytest.raises(InvalidArgument, match=name):
        await issued(node)
