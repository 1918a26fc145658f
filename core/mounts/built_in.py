"""The mount table entries that are reported for the built-in mounts, and the stored tuning of `auth/token/`.

Built-in mounts are not in the mount table. The tuning is a separate record, which exists only once it was changed.
"""

from functools import lru_cache
from uuid import NAMESPACE_URL, uuid5

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, Mount, MountConfig
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.storage.decoding import FORMAT, decode_record

TOKEN_PATH = "auth/token/"  # noqa: S105  (a path)
"""The path of the built-in token auth method."""

TOKEN_TUNING_NAME = "token-tuning"  # noqa: S105  (a record name)
"""The name of the tuning record below `Scope.shared()`."""

BUILT_IN = {
    "sys/": ("system", "system endpoints used for control, policy and debugging"),
    "cubbyhole/": ("cubbyhole", "per-token private secret storage"),
    "identity/": ("identity", "identity store"),
    TOKEN_PATH: ("token", "token based credentials"),
}
"""The type and description of each built-in mount, by path."""


class TokenTuning(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of the token auth method. TTLs are in seconds; 0 means the system's value."""

    description: str = BUILT_IN[TOKEN_PATH][1]
    default_ttl_s: int = 0
    max_ttl_s: int = 0
    imported_accessor: str = ""
    format: int = FORMAT


@lru_cache(maxsize=4096)  # every renewal of a token needs them
def _compute_uuid(namespace_uuid: str, path: str) -> str:
    return str(uuid5(NAMESPACE_URL, f"{namespace_uuid}/{path}"))


async def built_in_mounts(view: StorageView, scope: Scope) -> dict[str, Mount]:
    """Return the entries of a namespace's built-in mounts, by path. view: of `Scope.shared()`."""
    mounts = {
        path: Mount(
            type=type_,
            uuid=_compute_uuid(scope.uuid, path),
            created="",
            description=description,
            local=type_ == "cubbyhole",
            null_options=True,
        )
        for path, (type_, description) in BUILT_IN.items()
    }
    tuning = await view.parsed(TOKEN_TUNING_NAME, _decode_tuning) or TokenTuning()
    config = MountConfig(default_lease_ttl_s=tuning.default_ttl_s, max_lease_ttl_s=tuning.max_ttl_s)
    mounts[TOKEN_PATH] = msgspec.structs.replace(
        mounts[TOKEN_PATH],
        kind=Kind.AUTH,
        description=tuning.description,
        config=config,
        imported_accessor=tuning.imported_accessor,
    )
    return mounts


async def with_token_tuning(ctx: HandlerContext, view: StorageView) -> HandlerContext:
    """Return the context with the system's TTLs replaced by the token auth method's. view: of `Scope.shared()`."""
    tuning = await view.parsed(TOKEN_TUNING_NAME, _decode_tuning)
    if tuning is None:
        return ctx
    return msgspec.structs.replace(
        ctx,
        default_ttl_s=tuning.default_ttl_s or ctx.default_ttl_s,
        token_ttl_s=tuning.default_ttl_s or ctx.token_ttl_s,
        longest_ttl_s=tuning.max_ttl_s or ctx.longest_ttl_s,
    )


def _decode_tuning(record: bytes | None) -> TokenTuning | None:
    return decode_record(record, TokenTuning, "the token auth method's tuning")
