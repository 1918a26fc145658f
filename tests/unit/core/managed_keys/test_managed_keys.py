"""Registering, granting and signing with managed keys in a real SoftHSM 2. OpenSC's pkcs11-tool is the judge."""

import asyncio
import hashlib
import itertools
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils
from support.node.core_node import CoreNode
from support.node.managed_keys import ECDSA, KEYS, RSA, open_hsm, register, run_pkcs11_tool
from support.servers.softhsm import SoftHsm, make_softhsm

from holdfast.cluster.hsm.processes import Hsm
from holdfast.core.managed_keys.parameters import FIELDS
from holdfast.core.plugin import (
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.crypto import managed_keys
from holdfast.core.plugin.helpers.crypto.managed_keys import ManagedKey
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin.local_storage import local_storage
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unavailable,
    Unimplemented,
)
from holdfast.server.requirements.host import Host
from holdfast.server.requirements.stored import StoredRequirements
from holdfast.storage.transaction import Transaction

MESSAGE = b"a certificate"
EVERYTHING = '["create", "read", "update", "delete", "list", "sudo"]'


class Signer:
    """An engine that signs like a CA: it resolves a key once, and keeps the reference."""

    type = "signer"
    help = "Signs with a managed key."

    def __init__(self, hsm: Hsm) -> None:
        self.hsm = hsm
        self.key = ManagedKey(id="", name="", public=b"")

    def paths(self) -> Sequence[PathSpec]:
        choose = OperationSpec(self._choose, "Choose the key.", {"name": Text("Its name."), "id": Text("Its ID.")})
        sign = OperationSpec(self._sign, "Sign.", {"algorithm": Text("The algorithm.", default="ES256")})
        return [PathSpec("key", {Operation.UPDATE: choose}), PathSpec("sign", {Operation.UPDATE: sign})]

    async def _choose(self, ctx: HandlerContext, view: StorageView) -> Response:
        self.key = await managed_keys.resolve(view, name=ctx.data["name"], key_id=ctx.data["id"])
        return Response()

    async def _sign(self, ctx: HandlerContext, view: StorageView) -> Response:
        algorithm = ctx.data["algorithm"]
        digest = hashlib.new(f"sha{algorithm[2:]}", MESSAGE).digest()
        signature = await managed_keys.sign(self.hsm, local_storage(view), self.key, algorithm, digest)
        return Response(data={"signature": signature.hex()})


class Node(CoreNode):
    def __init__(self, hsm: Hsm, **more: Any) -> None:
        self.hsm = hsm
        super().__init__(engines=[Signer(hsm), TransitEngine(hsm)], hsm=hsm, **more)

    async def sign(self, mount: str, name: str, algorithm: str = "ES256") -> bytes:
        await self.ask("update", f"{mount}/key", {"name": name})
        return bytes.fromhex((await self.ask("update", f"{mount}/sign", {"algorithm": algorithm}))["signature"])

    async def log_in(self, *paths: str, namespace: str = "") -> str:
        """Return a token with every capability on these paths."""
        name = hashlib.sha256(repr(paths).encode()).hexdigest()
        policy = "\n".join(f'path "{path}" {{ capabilities = {EVERYTHING} }}' for path in paths)
        await self.ask("update", f"{namespace}sys/policies/acl/{name}", {"policy": policy})
        return await self.token_by(f"{namespace}auth/token/create", {"policies": [name]})

    async def allow(self, *names: str, mount: str = "sys/mounts/ca", **more: Any) -> Sequence[str]:
        """Write a mount's allowed_managed_keys, and return the warnings."""
        return (await self.respond("update", f"{mount}/tune", {"allowed_managed_keys": list(names)}, **more)).warnings

    async def assert_not_granted(self, mount: str, name: str) -> None:
        with pytest.raises(InvalidArgument, match="no such managed key is granted"):
            await self.sign(mount, name)


@pytest.fixture(scope="module")
def softhsm(tmp_path_factory: pytest.TempPathFactory) -> SoftHsm:
    return make_softhsm(tmp_path_factory.mktemp("hsm"))


@asynccontextmanager
async def start(softhsm: SoftHsm, **more: Any) -> AsyncIterator[Node]:
    async with open_hsm(softhsm) as hsm:
        node = await Node(hsm, **more).bootstrap()
        await node.ask("update", "sys/mounts/ca", {"type": "signer"})
        yield node


def create_key(softhsm: SoftHsm, label: str, object_id: str, kind: str = "EC:prime256v1", *more: str) -> None:
    run_pkcs11_tool(softhsm, "--keypairgen", "--key-type", kind, "--label", label, "--id", object_id, *more)


def delete_object(softhsm: SoftHsm, label: str, kind: str) -> None:
    run_pkcs11_tool(softhsm, "--delete-object", "--type", kind, "--label", label)


def list_private_keys(softhsm: SoftHsm, label: str) -> list[str]:
    objects = run_pkcs11_tool(softhsm, "--list-objects", "--type", "privkey").split("Private Key Object")
    return [text for text in objects if re.search(rf"label: +{label}\n", text)]


async def assert_signs(node: Node, name: str, algorithm: str) -> None:
    public = serialization.load_pem_public_key((await node.ask("read", f"{KEYS}/{name}"))["public_key"].encode())
    signature = await node.sign("ca", name, algorithm)
    hash_ = getattr(hashes, f"SHA{algorithm[2:]}")()
    if isinstance(public, rsa.RSAPublicKey):
        pss = padding.PSS(padding.MGF1(hash_), hash_.digest_size)
        public.verify(signature, MESSAGE, pss if algorithm.startswith("PS") else padding.PKCS1v15(), hash_)
    else:
        assert isinstance(public, ec.EllipticCurvePublicKey)
        half = len(signature) // 2
        der = utils.encode_dss_signature(int.from_bytes(signature[:half]), int.from_bytes(signature[half:]))
        public.verify(der, MESSAGE, ec.ECDSA(hash_))


async def test_generated_keys_sign_with_every_algorithm_and_cannot_be_extracted(softhsm: SoftHsm) -> None:
    kinds = {curve.lower(): {**ECDSA, "curve": curve} for curve in ("P256", "P384", "P521")} | {"rsa": RSA}
    async with start(softhsm) as node:
        for name, kind in kinds.items():
            await register(node, name, kind, grant_to="ca")
            families = ("RS", "PS") if kind is RSA else ("ES",)
            for algorithm in (family + bits for family in families for bits in ("256", "384", "512")):
                await assert_signs(node, name, algorithm)
            await node.ask("update", f"{KEYS}/{name}/test/sign")
            [listed] = list_private_keys(softhsm, name)
            assert "never extractable" in listed
            assert re.search(r"Usage: +sign(, signRecover)?\n", listed)
        await assert_signs(node, "rsa", "RS1")
        assert (await node.ask("list", KEYS))["keys"] == sorted(kinds)


async def test_existing_keys_are_found_by_label_or_id(softhsm: SoftHsm) -> None:
    create_key(softhsm, "old-ec", "a1")
    create_key(softhsm, "old-rsa", b"text".hex(), "rsa:2048", "--extractable")
    delete_object(softhsm, "old-rsa", "pubkey")
    async with start(softhsm) as node:
        for name, parameters, algorithm in (
            ("by-label", {"key_label": "old-ec"}, "ES256"),
            ("by-hex", {"key_id": "0xA1", **ECDSA}, "ES256"),
            ("by-text", {"key_id": "text", **RSA}, "RS256"),
        ):
            response = await node.respond("update", f"{KEYS}/{name}", {**parameters, "any_mount": True})
            assert any("extracted" in warning for warning in response.warnings) == (algorithm == "RS256")
            await assert_signs(node, name, algorithm)
        await node.ask("update", "ca/key", {"id": (await node.ask("read", f"{KEYS}/by-hex"))["UUID"]})
        await node.ask("update", "ca/sign")


async def test_unusable_keys_are_not_registered(softhsm: SoftHsm) -> None:
    create_key(softhsm, "twice", "b1")
    create_key(softhsm, "twice", "b2")
    create_key(softhsm, "small", "b3", "rsa:1024")
    create_key(softhsm, "no-public", "b4")
    delete_object(softhsm, "no-public", "pubkey")
    async with start(softhsm) as node:
        for parameters, message in (
            ({"key_label": "twice"}, "0xb1, 0xb2: set key_id"),
            ({"key_id": "0xb1", **RSA}, "mechanism=0x1041 curve=P256"),
            ({"key_label": "small"}, "at least 2048"),
            ({"key_label": "no-public"}, "lacks its public key"),
            ({"key_label": "absent", **ECDSA}, "no private key"),
        ):
            with pytest.raises(FailedPrecondition, match=message):
                await node.ask("update", f"{KEYS}/k", parameters)
        with pytest.raises(NotFound):
            await node.ask("read", f"{KEYS}/k")


@pytest.mark.parametrize(
    "parameters",
    [
        {"key_label": ""},
        {"key_label": " "},
        {"key_label": "holdfast-ca"},
        {"key_id": "0x"},
        {"key_id": "0x123"},
        {"mechanism": "0x0009"},
        {"mechanism": ""},
        {"curve": ""},
        {"mechanism": "1", "key_bits": 1024},
        {"token_label": "another"},
    ],
    ids=str,
)
async def test_invalid_parameters_generate_nothing(softhsm: SoftHsm, parameters: dict[str, Any]) -> None:
    async with start(softhsm) as node:
        with pytest.raises(InvalidArgument):
            await register(node, "invalid", {**ECDSA, **parameters})
    assert not list_private_keys(softhsm, "invalid")


@pytest.mark.parametrize("name", ["0", "00", "0s", "false"])
async def test_name_that_means_no_key_is_rejected(name: str) -> None:
    with pytest.raises(InvalidArgument, match="choose another name"):
        await register(await CoreNode().bootstrap(), name)


@pytest.mark.exhaustive
async def test_empty_value_widens_no_registration_and_generates_nothing(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k")
        public_key = (await node.ask("read", f"{KEYS}/k"))["public_key"]
        objects = sorted(run_pkcs11_tool(softhsm, "--list-objects").splitlines())
        empty_values: tuple[object, ...] = ("", " ", None, [], [""], {})
        for name, value in itertools.product(FIELDS, empty_values):
            for key, parameters in (("k", {}), ("new", {"key_label": "absent", **ECDSA})):
                with suppress(InvalidArgument, FailedPrecondition):
                    await node.ask("update", f"{KEYS}/{key}", {**parameters, name: value})
            stored = await node.ask("read", f"{KEYS}/k")
            assert (stored["public_key"], stored["any_mount"]) == (public_key, False), (name, value)
        assert (await node.ask("list", KEYS))["keys"] == ["k"]
    assert sorted(run_pkcs11_tool(softhsm, "--list-objects").splitlines()) == objects


async def test_library_and_pin_of_request_are_not_used(softhsm: SoftHsm, tmp_path: Path) -> None:
    library = str(tmp_path / "missing.so")
    async with start(softhsm) as node:
        await register(node, "vault-style", {**ECDSA, "library": library, "pin": "wrong-pin", "slot": "7"})
        stored = await node.ask("read", f"{KEYS}/vault-style")
        assert stored["library"] == library
        assert "wrong-pin" not in repr(stored)


async def test_keys_of_seal_and_transit_cannot_be_registered(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await node.hsm.generate("holdfast-0123", b"\xc1", "ecdsa-p256")
        for parameters in ({"key_label": softhsm.key}, {"key_id": "0xc1"}):
            with pytest.raises(FailedPrecondition, match="no private key"):
                await node.ask("update", f"{KEYS}/k", parameters)


async def test_nothing_destroys_or_replaces_key(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "lasting", grant_to="ca")
        listed = list_private_keys(softhsm, "lasting")
        await node.sign("ca", "lasting")
        await node.hsm.destroy("lasting")  # as for a leftover record with its label
        with pytest.raises(FailedPrecondition, match="granted to ca/"):
            await node.ask("delete", f"{KEYS}/lasting")
        await node.ask("delete", "sys/mounts/ca")
        await node.ask("delete", f"{KEYS}/lasting")
        await register(node, "renamed", {**ECDSA, "key_label": "lasting", "allow_replace_key": True})
        assert list_private_keys(softhsm, "lasting") == listed
        await node.ask("update", "sys/mounts/ca", {"type": "signer", "config": {"allowed_managed_keys": ["renamed"]}})
        await node.ask("update", "ca/sign")  # with the reference from before


async def test_concurrent_and_interrupted_registrations_generate_one_key(softhsm: SoftHsm) -> None:
    async def lose_leader() -> None:
        raise Unavailable("the leader was lost")

    async with start(softhsm) as node:
        node.before_write(lose_leader)
        with pytest.raises(Unavailable):
            await register(node, "interrupted")
        await register(node, "interrupted")
        await asyncio.gather(*(register(node, name, {**ECDSA, "key_label": "raced"}) for name in "abc"))
    assert [len(list_private_keys(softhsm, label)) for label in ("interrupted", "raced")] == [1, 1]


async def test_another_key_under_same_label_and_id_signs_nothing(softhsm: SoftHsm) -> None:
    create_key(softhsm, "swapped", "d1")
    async with start(softhsm) as node:
        await register(node, "swapped", grant_to="ca")
        create_key(softhsm, "swapped", "d2")
        await assert_signs(node, "swapped", "ES256")
        with pytest.raises(FailedPrecondition, match="select another key"):
            await node.ask("update", f"{KEYS}/swapped", {"key_id": "0xd2"})
        run_pkcs11_tool(softhsm, "--delete-object", "--type", "privkey", "--id", "d1")
        create_key(softhsm, "swapped", "d1")  # the first public key object is still there
        await register(node, "swapped")
        for path in ("ca/sign", f"{KEYS}/swapped/test/sign"):
            with pytest.raises(FailedPrecondition, match="another key"):
                await node.ask("update", path)


async def test_only_operator_adds_grant(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k")
        owner = await node.log_in("sys/mounts/*")
        assert "does not grant k" in (await node.allow("k", token=owner))[0]
        await node.assert_not_granted("ca", "k")
        enable = {"type": "signer", "config": {"allowed_managed_keys": ["k"]}}
        await node.ask("update", "sys/mounts/other", enable, token=owner)
        await node.allow()
        assert await node.allow("k", token=await node.log_in("sys/mounts/*", f"{KEYS}/another"))
        await node.allow()
        assert not await node.allow("k", token=await node.log_in("sys/mounts/*", f"{KEYS}/k"))
        await node.sign("ca", "k")
        await node.assert_not_granted("other", "k")
        assert (await node.ask("read", f"{KEYS}/k"))["granted_mounts"] == ["ca/"]


@pytest.mark.parametrize("vault_mode", [False, True])
async def test_update_without_sudo_neither_registers_nor_grants(softhsm: SoftHsm, vault_mode: bool) -> None:
    async with start(softhsm) as node:
        await node.ask("update", "sys/config/vault-mode", {"enabled": vault_mode})
        await register(node, "k")
        await node.ask("update", "sys/policies/acl/p", {"policy": 'path "sys/*" { capabilities = ["update"] }'})
        token = await node.token_by("auth/token/create", {"policies": ["p"]})
        with pytest.raises(PermissionDenied):
            await node.ask("update", f"{KEYS}/k", {"any_mount": True}, token=token)
        await node.allow("k", token=token)
        await node.assert_not_granted("ca", "k")


@pytest.mark.parametrize("vault_mode", [False, True])
async def test_operator_needs_only_one_rule_besides_tuning(softhsm: SoftHsm, vault_mode: bool) -> None:
    rule = f'path "{KEYS}/*" {{ capabilities = ["read", "update", "delete", "list", "sudo"] }}\n'
    async with start(softhsm) as node:
        await node.ask("update", "sys/config/vault-mode", {"enabled": vault_mode})
        tuning = 'path "sys/mounts/ca/tune" { capabilities = ["update"] }'
        await node.ask("update", "sys/policies/acl/p", {"policy": rule + tuning})
        token = await node.token_by("auth/token/create", {"policies": ["p"]})
        await node.ask("update", f"{KEYS}/k", {"key_label": "k", "allow_generate_key": True, **ECDSA}, token=token)
        await node.allow("k", token=token)
        await node.sign("ca", "k")
        await node.allow(token=token)
        for operation, path in (("list", ""), ("read", "/k"), ("update", "/k/test/sign"), ("delete", "/k")):
            await node.ask(operation, KEYS + path, token=token)


async def test_owner_keeps_or_removes_grant_but_cannot_restore_it(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k", grant_to="ca")
        owner = await node.log_in("sys/mounts/*")
        assert not await node.allow("k", token=owner)
        await node.ask("update", "sys/mounts/ca/tune", {"max_lease_ttl": "1h"}, token=owner)
        await node.ask("update", "sys/remount", {"from": "ca", "to": "moved"})
        await node.sign("moved", "k")
        await node.allow(mount="sys/mounts/moved", token=owner)
        await node.allow("k", mount="sys/mounts/moved", token=owner)
        with pytest.raises(FailedPrecondition, match="not granted"):
            await node.ask("update", "moved/sign")


async def test_value_from_before_registration_needs_confirmation(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await node.allow("k")
        response = await node.respond("update", f"{KEYS}/k", {"key_label": "k", "allow_generate_key": True, **ECDSA})
        assert "ca/ names this key" in response.warnings[0]
        await node.ask("update", "sys/mounts/ca/tune", {"description": "an unrelated change"})
        assert "remove the name" in (await node.allow("k"))[0]
        await node.assert_not_granted("ca", "k")
        await node.allow()
        await node.allow("k")
        await node.sign("ca", "k")


async def test_operator_who_adds_one_key_does_not_confirm_owners_name(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k")
        await node.allow("k", token=await node.log_in("sys/mounts/*"))
        await register(node, "own", grant_to="ca")
        await node.sign("ca", "own")
        await node.assert_not_granted("ca", "k")


async def test_mount_cannot_move_to_namespace_with_key_of_same_name(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k", grant_to="ca")
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", f"team/{KEYS}/k", {"key_label": "team", "allow_generate_key": True, **ECDSA})
        with pytest.raises(AlreadyExists, match="namespace"):
            await node.ask("update", "sys/remount", {"from": "ca", "to": "team/ca"})


async def test_recreated_mount_or_namespace_has_no_grant(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k", grant_to="ca")
        await node.ask("delete", "sys/mounts/ca")
        enable = {"type": "signer", "config": {"allowed_managed_keys": ["k"]}}
        await node.ask("update", "sys/mounts/ca", enable, token=await node.log_in("sys/mounts/*"))
        await node.assert_not_granted("ca", "k")
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", f"team/{KEYS}/k", {"key_label": "k", "any_mount": True})
        await node.ask("delete", "sys/namespaces/team")
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "team/sys/mounts/ca", enable)
        await node.assert_not_granted("team/ca", "k")
    assert len(list_private_keys(softhsm, "k")) == 1


@pytest.mark.parametrize("empty", [[], "", None], ids=repr)
async def test_grant_agrees_with_setting_after_empty_value(softhsm: SoftHsm, empty: object) -> None:
    async with start(softhsm) as node:
        await register(node, "k", grant_to="ca")
        await node.ask("update", "sys/mounts/ca/tune", {"allowed_managed_keys": empty})
        is_listed = "allowed_managed_keys" in await node.ask("read", "sys/mounts/ca/tune")
        assert is_listed == bool((await node.ask("read", f"{KEYS}/k"))["granted_mounts"])


@pytest.mark.parametrize("rule", ['mfa_methods = ["totp"]', 'required_parameters = ["key_label"]'])
async def test_tuning_does_not_bypass_restriction_of_operators_rule(softhsm: SoftHsm, rule: str) -> None:
    async with start(softhsm) as node:
        await register(node, "k")
        policy = f'path "sys/mounts/*" {{ capabilities = {EVERYTHING} }}\n'
        policy += f'path "{KEYS}/*" {{\n capabilities = {EVERYTHING}\n {rule}\n}}'
        await node.ask("update", "sys/policies/acl/p", {"policy": policy})
        await node.allow("k", token=await node.token_by("auth/token/create", {"policies": ["p"]}))
        await node.assert_not_granted("ca", "k")


async def test_any_mount_does_not_cross_namespace(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k", {**ECDSA, "any_mount": True})
        await node.sign("ca", "k")
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "team/sys/mounts/ca", {"type": "signer", "local": True})
        await node.allow("k", mount="team/sys/mounts/ca")
        with pytest.raises(FailedPrecondition, match="not granted"):
            await node.ask("update", "team/ca/sign")  # even with the right public key
        await node.ask("update", f"team/{KEYS}/own", {"key_label": "k", "any_mount": True})
        await node.sign("team/ca", "own")
        await node.assert_not_granted("ca", "own")


async def test_namespace_owner_is_not_operator(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k")
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "team/sys/mounts/ca", {"type": "signer"})
        operator = await node.log_in("team/*", f"{KEYS}/*")
        await node.ask("update", f"team/{KEYS}/k", {"key_label": "k"}, token=operator)
        for owner in (await node.log_in("team/*"), await node.log_in("*", namespace="team/")):
            for operation, path, data in (
                ("update", "stolen", {"key_label": "k"}),
                ("update", "k", {"any_mount": True}),
                ("update", "k/test/sign", {}),
                ("delete", "k", {}),
            ):
                with pytest.raises(PermissionDenied, match="root namespace"):
                    await node.ask(operation, f"team/{KEYS}/{path}", data, token=owner)
            await node.allow("k", mount="team/sys/mounts/ca", token=owner)
            await node.assert_not_granted("team/ca", "k")
            await node.allow(mount="team/sys/mounts/ca", token=owner)
        await node.allow("k", mount="team/sys/mounts/ca", token=operator)
        await node.sign("team/ca", "k")


async def test_access_is_withdrawn_while_hsm_is_unavailable(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        await register(node, "k", {**ECDSA, "any_mount": True})
        await node.hsm.stop()
        with pytest.raises(Unavailable):
            await node.sign("ca", "k")
        await node.ask("update", f"{KEYS}/k", {"any_mount": False})
        await node.assert_not_granted("ca", "k")


async def test_cluster_that_changes_no_external_system_generates_nothing(softhsm: SoftHsm) -> None:
    def refuse() -> None:
        raise Unavailable("this cluster is a drill")

    async with open_hsm(softhsm) as hsm:
        node = await Node(hsm, check_side_effects=refuse).bootstrap()
        with pytest.raises(Unavailable, match="drill"):
            await register(node, "drilled")
    assert not list_private_keys(softhsm, "drilled")


async def test_node_without_hsm_says_what_to_configure() -> None:
    with pytest.raises(Unimplemented, match="add the section `hsm`"):
        await register(await CoreNode().bootstrap(), "k")


async def test_requirements_name_keys_that_node_cannot_use(softhsm: SoftHsm) -> None:
    async with start(softhsm) as node:
        for name in ("kept", "lost", "changed"):
            await register(node, name, grant_to="ca")
        await register(node, "spare")
        for label in ("lost", "changed", "spare"):
            delete_object(softhsm, label, "privkey")
        create_key(softhsm, "changed", "e1")
        plugins = [Plugin(engine=engine) for engine in node.engines]
        stored = await StoredRequirements(plugins).read(Transaction(node.consensus, node.barrier), lambda *_: True)
        requirements = [one for one in stored if one.path.startswith(KEYS)]
        needs = [one.need for one in requirements]
        results = await Host(plugins, None, node.hsm).check(needs)
        unmet = {one.path: one.is_used for one, result in zip(requirements, results, strict=True) if result}
        assert unmet == {f"{KEYS}/lost": True, f"{KEYS}/changed": True, f"{KEYS}/spare": False}
        assert all(await Host(plugins, None, None).check(needs))
