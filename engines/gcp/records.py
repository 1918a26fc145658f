"""What is stored in a mount's view:

config/root                   whom the engine asks Google as (`Config`)
roleset/<name>                a service account that is made, and what may be asked of it (`Account`)
static-account/<name>         the same for one that was there before
impersonated-account/<name>   one that tokens are asked for as the engine (`Impersonated`)
doomed/<id>                   what is to be removed, unless it is stored above by then (`Doomed`)
due/<slot>/<what>             see `core/plugin/helpers/due_index.py`
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.due_index import due_at
from holdfast.core.plugin.records import find, save
from holdfast.engines.gcp.google import ENDPOINT, EVERYTHING, Asker
from holdfast.engines.gcp.keys import Credentials
from holdfast.proto.errors import FailedPrecondition

CONFIG, ROLESETS, STATIC, IMPERSONATED, DOOMED = (
    "config/root", "roleset", "static-account", "impersonated-account", "doomed",
)  # fmt: skip

TOKEN, KEY = "access_token", "service_account_key"

KNOWN_S = 60
"""How long it may take until Google knows a key everywhere, in seconds."""


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """Members as Vault's. previous: the credentials before, which count until the others are known everywhere, at
    `known`, a Unix time."""

    format: int = 1
    credentials: Credentials
    endpoint: str = ENDPOINT
    ttl: int = 0
    max_ttl: int = 0
    previous: Credentials | None = None
    known: float = 0

    def asker(self, now: datetime) -> Asker:
        """Who asks."""
        counts = self.previous if self.previous is not None and now.timestamp() < self.known else self.credentials
        return Asker(credentials=counts, endpoint=self.endpoint, now=now)


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """A service account. project: of one that is made. private_key, private_key_id: what tokens are asked for with."""

    format: int = 1
    email: str
    project: str = ""
    secret_type: str = TOKEN
    bindings: str = ""
    token_scopes: tuple[str, ...] = EVERYTHING
    private_key: str = ""
    private_key_id: str = ""

    def __repr__(self) -> str:
        return "<Account>"


class Impersonated(msgspec.Struct, frozen=True, kw_only=True):
    """ttl: in seconds."""

    format: int = 1
    service_account_email: str
    token_scopes: tuple[str, ...] = EVERYTHING
    ttl: int = 3600


class Doomed(msgspec.Struct, frozen=True, kw_only=True):
    """What is to be removed: what an account may do (`bindings`), its key with a fingerprint (`key`), or all of it."""

    format: int = 1
    email: str
    bindings: str = ""
    key: str = ""
    whole: bool = False


def doom(view: StorageView, name: str, doomed: Doomed, at: float) -> str:
    """Have something removed at a time, unless it is spared. Returns the path that says when."""
    due = due_at(at, DOOMED, name)
    save(view, f"{DOOMED}/{name}", doomed)
    view.put(due, b"")
    return due


def spare(view: StorageView, name: str, due: str) -> None:
    """It is wanted after all."""
    view.delete(f"{DOOMED}/{name}")
    view.delete(due)


async def load_config(view: StorageView) -> Config:
    """Raises FailedPrecondition."""
    config = await find(view, CONFIG, Config)
    if config is None:
        raise FailedPrecondition("no credentials are configured: write a service account key to config")
    return config
