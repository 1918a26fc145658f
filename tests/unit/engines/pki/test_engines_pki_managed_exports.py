"""Making a version of a managed certificate non-exportable."""

from unittest import mock

import pytest
from support.node.pki import pki, work

from holdfast.engines.pki.managed import store
from holdfast.engines.pki.managed.model import PEM
from holdfast.proto.errors import FailedPrecondition

WEB = "pki/managed/certificates/web"
POLICY = {"subject": "CN=a.example.com", "key_type": "ec", "content_type": PEM, "reuse_key": True, "months": 1}
WITHHOLD = {"exportable": False}


async def node_with_versions(count):
    node = await pki()
    for _ in range(count):
        await node.ask("update", WEB, POLICY)
    return node


async def exported(node):
    """Return the versions whose key can be read, after checking that each reports this."""
    numbers = []
    for number, version in (await node.ask("list", WEB))["key_info"].items():
        secret = await node.ask("read", f"pki/managed/private/web/{number}", {"without_key": True})
        key = await node.ask("read", f"pki/managed/keys/web/{number}")
        assert ("PRIVATE KEY" in secret["value"]) == key["exportable"] == version["exportable"]
        if key["exportable"]:
            numbers.append(int(number))
    return numbers


async def test_all_versions_with_the_key_become_non_exportable_and_no_others():
    node = await node_with_versions(3)
    await node.ask("update", WEB, {"reuse_key": False})
    await node.ask("update", f"{WEB}/2", WITHHOLD)
    assert await exported(node) == [4]


async def test_key_cannot_become_exportable_again():
    node = await node_with_versions(1)
    await node.ask("update", f"{WEB}/1", {"exportable": True})
    for _ in range(2):
        await node.ask("update", f"{WEB}/1", WITHHOLD)
    with pytest.raises(FailedPrecondition, match="cannot become exportable"):
        await node.ask("update", f"{WEB}/1", {"exportable": True})
    await node.ask("update", WEB, {"exportable": True})
    node.time += 28 * 86_400
    await work(node)
    assert (await node.ask("read", f"{WEB}/latest"))["version"] == 3
    assert await exported(node) == []
    await node.ask("update", "pki/managed/jose/sign/web", {"algorithm": "ES256", "value": "A" * 43 + "="})


async def test_earlier_backup_does_not_make_the_key_exportable():
    node = await node_with_versions(2)
    backup = await node.ask("read", "pki/managed/backup/web")
    await node.ask("update", f"{WEB}/1", WITHHOLD)
    await node.ask("delete", WEB)
    await node.ask("delete", "pki/managed/deleted/web")
    await node.ask("update", "pki/managed/restore", backup)
    assert await exported(node) == []


@pytest.mark.parametrize("earlier_versions", [0, 1])
async def test_pending_version_with_the_key_becomes_non_exportable(earlier_versions):
    node = await node_with_versions(earlier_versions)
    pending = await node.ask("update", WEB, {**POLICY, "issuer": "unknown"})
    await node.ask("update", f"{WEB}/latest", WITHHOLD)
    signed = await node.ask("update", "pki/sign-verbatim", {"csr": pending["csr"], "ttl": "1h"})
    await node.ask("update", "pki/managed/merge/web", {"certificates": signed["certificate"]})
    assert await exported(node) == []


async def test_concurrent_version_with_the_key_is_not_exportable():
    node = await node_with_versions(1)
    await node.overlap(node.ask("update", WEB), node.ask("update", f"{WEB}/1", WITHHOLD))
    assert await exported(node) == []


async def test_withholding_applies_to_the_versions_in_an_old_record():
    with mock.patch.object(store, "_movable_versions", return_value={}):  # as release 0.5.0 stored them
        node = await node_with_versions(2)
    assert await exported(node) == [1, 2]
    await node.ask("update", f"{WEB}/2", WITHHOLD)
    assert await exported(node) == []
