"""Describes the engine's keys and service accounts for a restore."""

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import Kind, Subject
from holdfast.core.plugin.external_state import ExternalState, RotatedRecords, adopt_fields
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.records import find
from holdfast.engines.gcp import prior_grants
from holdfast.engines.gcp.records import CONFIG, KEY_IDS, ROLESETS, STATIC, Account, Config


async def _find_server(_context: LeaseContext, view: StorageView) -> str:
    config = await find(view, CONFIG, Config)
    return "" if config is None else f"{config.endpoint} {config.credentials.client_email}"


def _accounts(folder: str) -> RotatedRecords[Account]:
    """A roleset's rotation replaces its service account, and the bindings belong to that."""
    return RotatedRecords(
        path=f"{folder}/",
        record_type=Account,
        subject=lambda name, _account: Subject.listed(Kind.EXTERNAL_ACCOUNT, f"{folder}/{name}"),
        password=lambda account: account.email + account.private_key,
        account=lambda account: f"{account.secret_type} {account.project or account.email}",
        adopt=adopt_fields(f"{folder}/", "email", "bindings", "private_key", "private_key_id"),
    )


_KEY_FIELDS = "credentials", "previous", "propagated_at"
_ROOT_KEY = RotatedRecords(
    path=CONFIG,
    record_type=Config,
    subject=lambda _name, _config: Subject.singleton(Kind.ROOT_CREDENTIAL, "config"),
    password=lambda config: config.credentials.private_key,
    account=lambda config: config.credentials.client_email,
    rotated_at=lambda config: config.propagated_at,
    login_fields=_KEY_FIELDS,
    adopt=adopt_fields(CONFIG, *_KEY_FIELDS),
)

EXTERNAL_STATE = ExternalState(
    rotated=(_ROOT_KEY, _accounts(ROLESETS), _accounts(STATIC)),
    find_server=_find_server,
    lease_folders=(KEY_IDS, prior_grants.FOLDER),
)
