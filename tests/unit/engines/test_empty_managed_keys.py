"""A request that was meant for a key in the HSM does not generate a stored key."""

import pytest
from support.node.core_node import CoreNode

from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import InvalidArgument, NotFound

FIELDS = ("managed_key_name", "managed_key_id")


async def new_node() -> CoreNode:
    node = await CoreNode(engines=[PkiEngine(), SshEngine(), TransitEngine()]).bootstrap()
    for kind in ("pki", "ssh", "transit"):
        await node.ask("update", f"sys/mounts/{kind}", {"type": kind})
    return node


@pytest.mark.parametrize("path", ["ssh/config/ca", "ssh/issuers/import/next"])
async def test_ssh_generates_a_key_beside_an_empty_reference_only_on_request(path: str) -> None:
    node = await new_node()
    for name in FIELDS:
        for value in ("", " "):
            with pytest.raises(InvalidArgument, match=f"{name} is empty"):
                await node.ask("update", path, {name: value, "key_type": "ed25519"})
    as_terraform = dict.fromkeys(FIELDS, "") | {"generate_signing_key": True, "key_type": "ed25519"}
    assert (await node.ask("update", path, as_terraform))["public_key"].startswith("ssh-ed25519")
    await node.ask("update", "ssh/issuers/import/other", {"key_type": "ed25519"})


@pytest.mark.parametrize("name", FIELDS)
async def test_pki_rejects_an_empty_reference(name: str) -> None:
    node = await new_node()
    with pytest.raises(InvalidArgument, match="managed_key"):
        await node.ask("update", "pki/root/generate/kms", {"common_name": "ca", name: ""})


@pytest.mark.parametrize("name", FIELDS)
async def test_transit_rejects_a_managed_key(name: str) -> None:
    node = await new_node()
    with pytest.raises(InvalidArgument, match="hsm=true"):
        await node.ask("update", "transit/keys/app", {name: "signing"})
    with pytest.raises(NotFound):
        await node.ask("read", "transit/keys/app")


@pytest.mark.parametrize("path", ["transit/versions/a", "transit/keys/a/import", "pki/managed/certificates/a"])
async def test_empty_hsm_parameter_is_rejected(path: str) -> None:
    node = await new_node()
    with pytest.raises(InvalidArgument, match="hsm is empty"):
        await node.ask("update", path, {"hsm": ""})
