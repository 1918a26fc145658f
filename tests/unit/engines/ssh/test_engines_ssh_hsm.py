"""SSH issuers whose keys are in SoftHSM. `test_ssh_certificates.py` shows that sshd accepts their certificates."""

import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import load_ssh_public_identity
from support.ca_histories.material import Party, name_of
from support.node.core_node import CoreNode
from support.node.managed_keys import RSA, open_hsm, register
from support.servers.softhsm import SoftHsm, make_softhsm
from support.servers.softhsm_keys import import_key

from holdfast.cluster.hsm.processes import Hsm
from holdfast.engines.ssh import SshEngine, keys
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

pytestmark = pytest.mark.requires("softhsm2")

ROLE = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "ann", "default_user": "ann"}
PUBLIC = keys.public_of(keys.new_key("ed25519", 0))


@pytest.fixture(scope="module")
def softhsm(tmp_path_factory: pytest.TempPathFactory) -> SoftHsm:
    return make_softhsm(tmp_path_factory.mktemp("hsm"))


@asynccontextmanager
async def open_node(softhsm: SoftHsm) -> AsyncIterator[tuple[CoreNode, Hsm]]:
    async with open_hsm(softhsm) as hsm:
        node = await CoreNode(engines=[SshEngine(hsm)], hsm=hsm).bootstrap()
        await node.ask("update", "sys/mounts/ssh", {"type": "ssh"})
        await register(node, "ca", RSA, grant_to="ssh")
        yield node, hsm


async def sign(node: CoreNode, **role: Any) -> str:
    await node.ask("update", "ssh/roles/r", ROLE | role)
    signed: str = (await node.ask("update", "ssh/sign/r", {"public_key": PUBLIC}))["signed_key"]
    load_ssh_public_identity(signed.encode()).verify_cert_signature()
    return signed


@pytest.mark.parametrize("algorithm", keys.ALGORITHMS)
async def test_role_selects_the_hash(softhsm, algorithm):
    async with open_node(softhsm) as (node, _):
        await node.ask("update", "ssh/config/ca", {"managed_key_name": "ca"})
        signed = base64.b64decode((await sign(node, algorithm_signer=algorithm)).split()[1])
        assert signed[: -2048 // 8 - 4].endswith(algorithm.encode())


async def test_outage_and_lost_grant_stop_only_the_managed_issuer(softhsm):
    async with open_node(softhsm) as (node, hsm):
        await node.ask("update", "ssh/config/ca", {"key_type": "ed25519"})
        managed = await node.ask("update", "ssh/issuers/import/next", {"managed_key_name": "ca"})
        assert managed["managed_key_name"] == "ca"
        await sign(node, issuer_ref="next")
        await hsm.stop()
        with pytest.raises(Unavailable, match="HSM"):
            await sign(node, issuer_ref="next")
        await sign(node)
        assert await node.ask("read", "ssh/issuer/next") == managed
        hsm.on_unsealed()
        await node.ask("update", "sys/mounts/ssh/tune", {"allowed_managed_keys": []})
        with pytest.raises(FailedPrecondition, match="not granted"):
            await sign(node, issuer_ref="next")


async def test_requests_that_would_not_use_a_granted_key_are_rejected(softhsm):
    async with open_node(softhsm) as (node, _):
        both = Party(name_of("Both"), node.time)
        import_key(softhsm, "both", both.key)
        await register(node, "both", grant_to="ssh")
        await register(node, "other")
        for data in (
            {"managed_key_name": "other"},
            {"managed_key_id": "ca"},
            {"managed_key_name": "ca", "private_key": both.key_pem},
            {"managed_key_name": "ca", "public_key": PUBLIC},
        ):
            with pytest.raises(InvalidArgument):
                await node.ask("update", "ssh/config/ca", data)
        await node.ask("update", "ssh/issuers/import", {"private_key": both.key_pem})
        for path in ("ssh/config/ca", "ssh/issuers/import"):
            with pytest.raises(FailedPrecondition, match="would not use the HSM"):
                await node.ask("update", path, {"managed_key_name": "both"})
