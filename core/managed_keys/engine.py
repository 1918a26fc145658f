"""`sys/managed-keys/pkcs11`: registers keys of the nodes' HSM, as in Vault."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from uuid import UUID

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from holdfast.cluster.hsm.messages import FoundKey
from holdfast.cluster.hsm.processes import Hsm
from holdfast.core.managed_keys.grants import OPERATOR_RULE, PATH, Grants
from holdfast.core.managed_keys.parameters import FIELDS, check_public_key, merge, select_new_type, select_object
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.table import Mount, mount_table
from holdfast.core.mounts.undeclared_parameters import requests_nothing
from holdfast.core.mounts.vault_parameters import Rejected
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.helpers.crypto.managed_keys import FOLDER, NAME_PATTERN, Registration, decode_registration
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.records import save
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

KEYS_MAX = 256
"""The limit for each namespace. Finding a key by its ID or its public key reads all of them."""

_NAME = {"name": "Name of the managed key."}
_DIGEST_BYTES = 32
_NO_KEY = Rejected("managed_key_name", "")


class ManagedKeysEngine:
    """Serves the registrations. hsm: None if the node has none.

    check_side_effects: raises Unavailable while this cluster must not change external systems.
    """

    type = "managed-keys"
    help = "Register keys in the nodes' HSM, with which PKI and SSH mounts sign."
    sole_routes = ("", "{name}", "{name}/test/sign")

    def __init__(self, hsm: Hsm | None, grants: Grants, check_side_effects: Callable[[], None]) -> None:
        self._hsm = hsm
        self._grants = grants
        self._check_side_effects = check_side_effects

    def mount(self) -> SystemMount:
        """Return the system mount, which exists in every namespace."""
        return SystemMount(PATH, self, lambda scope: scope.shared(FOLDER))

    def paths(self) -> Sequence[PathSpec]:
        operations = {
            Operation.READ: OperationSpec(_read, "Read a managed key's settings, public key and grants."),
            Operation.UPDATE: OperationSpec(
                self._write, "Add a key of the HSM, or update its settings.", FIELDS, calls_external=True
            ),
            Operation.DELETE: OperationSpec(self._delete, "Delete a registration. The key stays in the HSM."),
        }
        test = OperationSpec(self._test, "Sign random data, and verify the signature.", reads=True, calls_external=True)
        return (
            PathSpec("", {Operation.LIST: OperationSpec(_list, "List the managed keys.")}, "The managed keys."),
            PathSpec("{name}", operations, "A key in the HSM.", sudo=True, captures=_NAME),
            PathSpec("{name}/test/sign", {Operation.UPDATE: test}, "Tests a managed key.", sudo=True, captures=_NAME),
        )

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = await self._authorize(ctx, view)
        if requests_nothing(_NO_KEY, name):
            raise InvalidArgument("managed_key_name reads false and zero as no key: choose another name", field="name")
        stored = decode_registration(await view.get(name))
        if stored is None and await view.is_full("", KEYS_MAX):
            raise FailedPrecondition(f"the limit of {KEYS_MAX} managed keys is reached: delete one first")
        parameters = merge(stored.parameters if stored else {}, ctx.data)
        label, object_id = select_object(parameters)
        if ctx.data["token_label"] and ctx.data["token_label"] != self._require_hsm().token:
            raise InvalidArgument(
                "token_label is not the token in `hsm` of node.yaml, and a cluster uses only that one",
                field="token_label",
            )
        warnings = ["pin was not stored: each node uses the PIN in its node.yaml"] if ctx.data["pin"] else []
        if stored is not None and (stored.label, stored.object_id) == (label, object_id):
            public = stored.public  # without the HSM, so that any_mount can be withdrawn during an outage
        else:
            found = await self._open(label, object_id, "" if stored else select_new_type(parameters))
            public = found.public
            if found.is_extractable:
                warnings.append("the HSM allows this key to be extracted: see its CKA_EXTRACTABLE and CKA_SENSITIVE")
        if stored is not None and public != stored.public:
            raise FailedPrecondition("this label and ID select another key: register that key under a new name")
        check_public_key(parameters, public)
        uuid = stored.uuid if stored else str(UUID(bytes=ctx.random_bytes(16), version=4))
        registration = Registration(
            uuid=uuid,
            public=public,
            label=label,
            object_id=object_id,
            any_mount=parameters.pop("any_mount", stored.any_mount if stored else False),
            parameters=parameters,
        )
        save(view, name, registration)
        warnings += [
            f"{path} names this key in allowed_managed_keys: to grant the key, remove the name there and add it again"
            for path, mount in (await _read_mounts(ctx, view)).items()
            if name in mount.config.allowed_managed_keys and not registration.is_granted(mount)
        ]
        return Response(warnings=tuple(warnings))

    async def _open(self, label: str, object_id: bytes, new_type: str) -> FoundKey:
        """Find or generate the key. A repeated handler finds the key that its first run generated."""
        if new_type:
            self._check_side_effects()
        return await self._require_hsm().open_managed_key(label, object_id, new_type)

    async def _delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = await self._authorize(ctx, view)
        if (key := decode_registration(await view.get(name))) is None:
            return Response()
        if paths := await _list_grants(ctx, view, key):
            raise FailedPrecondition(
                f"the key is granted to {', '.join(paths)}: remove it from allowed_managed_keys there first"
            )
        view.delete(name)
        return Response()

    async def _test(self, ctx: HandlerContext, view: StorageView) -> Response:
        await self._authorize(ctx, view)
        key = await _load(ctx, view)
        is_rsa = isinstance(serialization.load_der_public_key(key.public), rsa.RSAPublicKey)
        await self._require_hsm().sign_with_managed_key(
            key.label, key.object_id, key.public, "RS256" if is_rsa else "ES256", ctx.random_bytes(_DIGEST_BYTES)
        )
        return Response()

    async def _authorize(self, ctx: HandlerContext, view: StorageView) -> str:
        """Return the key's name if the caller is its operator. In the root namespace, admission has checked that."""
        name = _read_name(ctx)
        is_admitted = ctx.scope.is_root and ctx.caller.scope.is_root
        if not (is_admitted or await self._grants.is_operator(ctx, _transaction(view), name)):
            raise PermissionDenied(f"permission denied: all namespaces share the HSM, so this needs {OPERATOR_RULE}")
        return name

    def _require_hsm(self) -> Hsm:
        if self._hsm is None:
            raise Unimplemented(
                "no hardware security module (HSM) is configured: add the section `hsm` to every node's node.yaml"
            )
        return self._hsm


async def _list(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    return Response(data={"keys": await all_names(view, "")})


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    key = await _load(ctx, view)
    name = ctx.fields["name"]
    public = serialization.load_der_public_key(key.public)
    pem = public.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    data: dict[str, Any] = {
        **dict.fromkeys(("allow_generate_key", "allow_replace_key", "allow_store_key"), False),
        **key.parameters,
        "UUID": key.uuid,
        "name": name,
        "type": "pkcs11",
        "any_mount": key.any_mount,
        "public_key": pem.decode(),
        "granted_mounts": await _list_grants(ctx, view, key),
    }
    return Response(data=data)


async def _load(ctx: HandlerContext, view: StorageView) -> Registration:
    if (key := decode_registration(await view.get(_read_name(ctx)))) is None:
        raise NotFound("no such managed key: see sys/managed-keys/pkcs11")
    return key


def _read_name(ctx: HandlerContext) -> str:
    if not re.fullmatch(NAME_PATTERN, name := ctx.fields["name"]):
        raise InvalidArgument(
            "a managed key's name must be up to 128 lowercase letters, digits, '_', '.' and '-'", field="name"
        )
    return name


async def _list_grants(ctx: HandlerContext, view: StorageView, key: Registration) -> list[str]:
    mounts = await _read_mounts(ctx, view)
    return sorted(path for path, mount in mounts.items() if key.uuid in mount.config.granted_managed_keys)


async def _read_mounts(ctx: HandlerContext, view: StorageView) -> Mapping[str, Mount]:
    return (await mount_table(_transaction(view), ctx.scope)).mounts


def _transaction(view: StorageView) -> Transaction:
    assert isinstance(view, View)
    return transaction_of(view)
