"""`import/secret-ids/<role>`: stores the secret IDs of a Vault snapshot, which has only their HMACs."""

from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.auth.approle.records import (
    ROLE_NAME,
    SecretId,
    encode,
    hashes,
    require_role,
    role_name,
    secret_ids_of,
    store,
)
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Networks, Objects
from holdfast.core.plugin.helpers.imported import ImportedMetadata, UnixTime
from holdfast.core.plugin.names import paced
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_SECRET_ID: Mapping[str, Field] = {
    "hmac": Text(
        "HMAC-SHA-256 of the secret ID under hmac_key.",
        required=True,
        secret=True,
        pattern="[0-9a-f]{64}",
        rule="64 lowercase hexadecimal digits",
    ),
    "accessor": Text("Accessor of the secret ID.", required=True),
    "creation_time": UnixTime("When the secret ID was created.", required=True),
    "last_updated_time": UnixTime("When the secret ID was last used.", required=True),
    "expiration_time": UnixTime("When the secret ID expires, if it does."),
    "num_uses": Integer("Remaining uses of the secret ID; 0 for no limit.", default=0),
    "metadata": ImportedMetadata("Metadata of the secret ID."),
    "cidr_list": Networks("CIDR blocks from which the secret ID can be used."),
    "token_bound_cidrs": Networks("CIDR blocks from which tokens issued with the secret ID can be used."),
}
_FIELDS: Mapping[str, Field] = {
    "hmac_key": Text("Key under which Vault hashed the role's secret IDs.", required=True, secret=True),
    "secret_ids": Objects("Secret IDs to store.", members=_SECRET_ID),
}


def import_path() -> PathSpec:
    """Return the path that imports secret IDs."""
    operation = OperationSpec(_import, "Import the secret IDs of a role.", _FIELDS, imports=True)
    return PathSpec(
        "import/secret-ids/{role_name}",
        {Operation.UPDATE: operation},
        operation.help,
        captures=ROLE_NAME,
        caseless=True,
    )


async def _import(ctx: HandlerContext, view: StorageView) -> Response:
    role, hashed = await require_role(ctx, view), await hashes(view)
    if role.hmac_key != ctx.data["hmac_key"]:
        if await secret_ids_of(view, role).list(f"secret/{role.uuid}/id", limit=1):
            raise FailedPrecondition("the role has secret IDs that another hmac_key would invalidate: destroy them")
        view.put(f"role/{role_name(ctx)}", encode(msgspec.structs.replace(role, hmac_key=ctx.data["hmac_key"])))
    async for item in paced(ctx.data["secret_ids"]):
        await store(view, role, hashed.imported_secret_id(item["hmac"]), _secret_id(item))
    return Response()


def _secret_id(item: Mapping[str, Any]) -> SecretId:
    created, expires = item["creation_time"], item["expiration_time"]
    if expires is not None and expires <= created:  # a TTL of 0 would never expire
        raise InvalidArgument("a secret ID's expiration_time is not after its creation_time", field="secret_ids")
    return SecretId(
        accessor=item["accessor"],
        created=created,
        updated=item["last_updated_time"],
        ttl=0 if expires is None else int((expires - created).total_seconds()),
        uses_left=item["num_uses"],
        metadata=item["metadata"] or {},
        cidrs=item["cidr_list"],
        token_cidrs=item["token_bound_cidrs"],
        vault_hmac=item["hmac"],
    )
