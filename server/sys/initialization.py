"""A write to `sys/init`, with Vault's recovery parameters and OpenPGP keys.

The response contains key shares and the root token. Never log or quote it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial

from holdfast.cluster.seal.initialize import Initialization, split_counts
from holdfast.cluster.seal.recipients import KEY_CHARS_MAX, Recipients, validate_recipients
from holdfast.cluster.seal.seal import SealManager
from holdfast.core.plugin import IfEmpty, Integer, Response, Text, Texts
from holdfast.core.plugin.internal.contract import ActionContext
from holdfast.core.plugin.presentation import Format
from holdfast.core.vault_mode_setting import is_vault_mode
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.server.sys.key_answers import encode_shares, encode_token
from holdfast.storage.batch import Put
from holdfast.storage.transaction import Transaction

INIT_FIELDS = {
    "secret_shares": Integer("The number of key shares to generate. Default: 5.", default=0),
    "secret_threshold": Integer("The number of key shares needed to unseal a node. Default: 3.", default=0),
    "pgp_keys": Texts(
        "OpenPGP public keys to encrypt the key shares to, one for each share.",
        distinct=False,
        value_format=Format.MULTILINE,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "root_token_pgp_key": Text(
        "An OpenPGP public key to encrypt the root token to.", bytes_max=KEY_CHARS_MAX, value_format=Format.MULTILINE
    ),
    "recovery_shares": Integer("Replaces `secret_shares`, and returns the key shares as recovery keys.", default=0),
    "recovery_threshold": Integer("Replaces `secret_threshold` for recovery keys.", default=0),
    "recovery_pgp_keys": Texts(
        "Replaces `pgp_keys` for recovery keys.",
        distinct=False,
        value_format=Format.MULTILINE,
        if_empty=IfEmpty.EVERYTHING,
    ),
}

_RECOVERY_WARNING = "the recovery keys are the cluster's only key shares: keep them, because they unseal it"

_PROVIDER_WARNING = (
    "auto-unseal does not work yet, because a seal provider failed or was slow. The leader keeps trying to add it, and"
    " logs the cause; until then, unseal the other nodes with the key shares"
)

UNSEAL_WAIT_S = 5.0
"""How long a follower withholds the key shares while it unseals itself."""

WrapNewKey = Callable[[Initialization[str]], Awaitable[Sequence[Put]]]


async def initialize_cluster(
    seal: SealManager,
    bootstrap: Callable[[Transaction], Awaitable[str]],
    wrap_new_key: WrapNewKey | None,
    ctx: ActionContext,
) -> Response:
    """Initialize the cluster. Everything is encrypted before the commit, so an unusable key changes nothing.

    wrap_new_key: given if the configuration declares a seal. The cluster is then left unsealed.
    """
    data, vault_api = ctx.data, ctx.request.vault_api
    recovery = bool(data["recovery_shares"] or data["recovery_threshold"] or data["recovery_pgp_keys"])
    if recovery and data["pgp_keys"]:
        raise InvalidArgument(
            "pgp_keys is not applicable to recovery keys, because there is one set of key shares: use"
            " recovery_pgp_keys, or omit the recovery parameters",
            field="pgp_keys",
        )
    kind, keys_field = ("recovery", "recovery_pgp_keys") if recovery else ("secret", "pgp_keys")
    shares, threshold = split_counts(data[f"{kind}_shares"] or len(data[keys_field]), data[f"{kind}_threshold"])

    vault_mode = False
    warnings = [_RECOVERY_WARNING] if recovery else []

    async def wrap_in_time(wrap: WrapNewKey, new: Initialization[str]) -> Sequence[Put]:
        try:
            async with asyncio.timeout(ctx.request.timeout_s / 2):  # a late response would lose the shares
                return await wrap(new)
        except FailedPrecondition, InvalidArgument, TimeoutError:
            warnings.append(_PROVIDER_WARNING)
            return []

    async def create_root_token(transaction: Transaction) -> str:
        nonlocal vault_mode
        token, key = await bootstrap(transaction), data["root_token_pgp_key"]
        vault_mode = await is_vault_mode(transaction)
        return _encrypt("root_token_pgp_key", [key] if key else [], [token])[0]

    def encrypt_shares(texts: Sequence[str]) -> tuple[str, ...]:
        encrypted = _encrypt(keys_field, data[keys_field], texts)
        warnings.extend(Recipients("pgp", tuple(data[keys_field])).find_weaknesses())
        return encrypted

    created, root_token = await seal.initialize(
        shares=shares,
        threshold=threshold,
        bootstrap=create_root_token,
        encrypt=encrypt_shares,
        auto_unseal=None if wrap_new_key is None else partial(wrap_in_time, wrap_new_key),
    )
    fields = encode_shares(created.texts, vault_api=vault_api)
    if recovery:
        fields = {name: [] for name in fields} | {f"recovery_{name}": texts for name, texts in fields.items()}
    mode = {} if vault_api else {"vault_mode": vault_mode}
    return Response(
        data={**fields, **mode, "root_token": encode_token(root_token, vault_api=vault_api)},
        warnings=tuple(warnings),
    )


async def wait_until_unsealed(seal: SealManager, deadline: float) -> None:
    """Give a follower time to unseal itself, so that it can serve its client's next request."""
    if not seal.sealed:
        return
    unsealed = asyncio.Event()
    unsubscribe = seal.on_change(lambda status: None if status.sealed else unsealed.set())
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(UNSEAL_WAIT_S), asyncio.timeout_at(deadline):
                await unsealed.wait()
    finally:
        unsubscribe()


def _encrypt(field: str, keys: Sequence[str], texts: Sequence[str]) -> tuple[str, ...]:
    """Encrypt each text to its key in the parameter `field`. Without keys, return the texts."""
    try:
        return validate_recipients("pgp", keys, len(texts)).encrypt(texts) if keys else tuple(texts)
    except InvalidArgument as error:
        raise InvalidArgument(f"{field}: {error.message}", field=field) from None
