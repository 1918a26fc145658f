"""Finds the role or the secret ID that a record belongs to (`records.py`)."""

import re

from holdfast.auth.approle.records import SecretId
from holdfast.core.plugin import Operation
from holdfast.core.plugin.internal.layout import Layout, Load, Lookup, ObjectKind, Owner
from holdfast.core.plugin.internal.merging import LOCAL
from holdfast.core.plugin.records import decoded

_SALT = ("salt",)
_OF_SECRET_ID = re.compile(rf"(?P<folder>(?:{LOCAL})?secret/(?P<uuid>[^/]+))/(?P<index>id|by)/[^/]+")


async def _find_secret_id(path: str, load: Load) -> Owner | None:
    if (match := _OF_SECRET_ID.fullmatch(path)) is None:
        return None
    if match["index"] == "by":
        if (hashed := await load(path)) is None:
            return None
        path = f"{match['folder']}/id/{hashed.decode(errors='replace')}"
    owner = f"owner/{match['uuid']}"
    role_name = await load(owner)
    secret = decoded(SecretId, await load(path))
    if role_name is None or secret is None:
        return None
    accessors = f"role/{role_name.decode(errors='replace')}/secret-id-accessor"
    return Owner(
        kind="secret_id",
        record=path,
        path=f"{accessors}/{secret.accessor}",
        name=f"created {secret.created:%Y-%m-%dT%H:%M:%SZ}",
        lookup=Lookup(f"{accessors}/lookup", Operation.UPDATE, {"secret_id_accessor": secret.accessor}),
        parent=owner,
        needs=_SALT,
    )


LAYOUT = Layout(
    ObjectKind("role", "role/", indexes=("owner/", "role-id/"), needs=_SALT),
    find=_find_secret_id,
    derived=("salt", "tidied", f"{LOCAL}tidied", "secret/", f"{LOCAL}secret/"),
)
