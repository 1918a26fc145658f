"""Finds and destroys secret IDs for the removal of the person who generated them."""

from collections.abc import AsyncIterator

from holdfast.auth.approle.records import load_role, load_secret_id, remove, secret_ids_of
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.creations import Creation, CreationKind, Creations
from holdfast.core.plugin.names import scan


async def _find(view: StorageView) -> AsyncIterator[Creation]:
    async for name in scan(view, "role"):
        if (role := await load_role(view, name)) is None:
            continue
        async for hashed in scan(secret_ids_of(view, role), f"secret/{role.uuid}/id"):
            if (secret := await load_secret_id(view, role, hashed)) is not None:
                yield Creation(
                    kind=CreationKind.SECRET_ID,
                    path=f"role/{name}/secret-id",
                    key=f"{name}/{hashed}",
                    creators=secret.creators,
                    created=secret.created,
                    expires=secret.expires,
                    accessor=secret.accessor,
                )


async def _destroy(view: StorageView, creation: Creation) -> None:
    name, _, hashed = creation.key.rpartition("/")
    if (role := await load_role(view, name)) is None:
        return
    secret = await load_secret_id(view, role, hashed)
    if secret is not None and secret.accessor == creation.accessor:
        await remove(view, role, hashed, secret)


SECRET_IDS = Creations(_find, _destroy)
