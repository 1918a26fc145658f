"""Finds the role, the issuer or the key that a record belongs to (`records.py`)."""

from holdfast.core.plugin.internal.layout import Layout, Load, ObjectKind, Owner
from holdfast.core.plugin.records import decoded
from holdfast.engines.pki.records import Index


async def _find_issuer_or_key(path: str, load: Load) -> Owner | None:
    folder, _, id_ = path.partition("/")
    if folder not in ("issuers", "keys"):
        return None
    index = decoded(Index, await load("index")) or Index()
    entry = (index.issuers if folder == "issuers" else index.keys).get(id_)
    kind = folder.removesuffix("s")
    return Owner(kind=kind, record=path, path=f"{kind}/{id_}", name="" if entry is None else entry.name)


LAYOUT = Layout(ObjectKind("role", "roles/"), find=_find_issuer_or_key, derived=("certs/", "upkeep/", "tidy"))
