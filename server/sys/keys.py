"""Key management paths: `sys/rekey`, `sys/generate-root`, `sys/rotate` and `sys/key-status`.

Requests and responses contain key shares, one-time pads and encoded tokens. Never log or quote them.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

import msgspec

from holdfast.cluster.raft.consensus import Applied, Consensus, ConsensusStatus, Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import key_policy, reencryption, reliable_commit, rotation, usage
from holdfast.cluster.seal.generate_root import GenerateRoot, MakeToken
from holdfast.cluster.seal.initialize import split_counts
from holdfast.cluster.seal.recipients import validate_recipients
from holdfast.cluster.seal.rekey import NewShares, Rekey
from holdfast.cluster.seal.root_rotation import RootRotation
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.state import SealStatus
from holdfast.common import insecure
from holdfast.core.imports.state import Phase, import_state
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import (
    Boolean,
    Duration,
    HandlerContext,
    IfEmpty,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.helpers.times import go_duration
from holdfast.core.plugin.internal.contract import ActionContext, Guard, node_operation
from holdfast.core.plugin.presentation import Format
from holdfast.core.tokens import TOKEN_CHARS
from holdfast.proto.errors import Conflict, FailedPrecondition, InvalidArgument
from holdfast.proto.snapshot_file import OLD_KEYS_WARNING
from holdfast.server.sys import sys_mount
from holdfast.server.sys.key_answers import (
    backup_response,
    encode_shares,
    moment,
    reencryption_response,
    rekey_response,
    rotation_policy_fields,
    verification_response,
)
from holdfast.server.sys.token_ceremony import GIVEN, NONCE, TokenCeremony
from holdfast.storage.envelope import ENCRYPTIONS_PER_TERM_MAX
from holdfast.storage.transaction import Transaction

ANSWER_SHARE = 0.6
"""The fraction of a rekey request's timeout that is spent confirming that the new key shares took effect.

The rest is reserved for the response: returning the shares with an unknown outcome is better than timing out.
"""

Recover = Callable[[str], Awaitable[bytes]]
"""Decrypts the root key with the named auto-unseal provider."""

_REKEY = {
    "secret_shares": Integer("The number of new key shares. Default: 5.", label="Key shares", default=0),
    "secret_threshold": Integer(
        "The number of key shares needed to unseal a node. Default: 3.", label="Threshold", default=0
    ),
    "require_verification": Boolean(
        "Whether the new key shares take effect only after they are verified.", default=False
    ),
    "pgp_keys": Texts(
        "OpenPGP public keys to encrypt the key shares to, one for each share.",
        distinct=False,
        value_format=Format.MULTILINE,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "age_recipients": Texts(
        "age recipients to encrypt the key shares to, one for each share.", distinct=False, if_empty=IfEmpty.EVERYTHING
    ),
    "backup": Boolean("Store the key shares, encrypted to `pgp_keys`, at sys/rekey/backup.", default=False),
    "Backup": Boolean("The same as `backup`, as the `vault` command spells it.", default=False),
    "rotate_root_key": Boolean(
        "Also replace the root key, and invalidate all batch tokens. Implies `require_verification`.", default=False
    ),
}
_RECOVER = {"nonce": NONCE, "provider": Text("The auto-unseal provider that decrypts the root key.", required=True)}
_POLICY = {
    "interval": Duration("The age at which the data key is rotated; 0 disables rotation by age."),
    "max_operations": Integer(
        "The number of encryptions before which the data key is rotated. It is rotated after 2^31 at the latest.",
        minimum=key_policy.ENCRYPTIONS_MIN,
        maximum=key_policy.VAULT_ENCRYPTIONS_MAX,
    ),
    "enabled": Boolean("Whether `interval` and `max_operations` apply. The limit of 2^31 encryptions always does."),
    "reencrypt": Boolean("Whether data under old key terms is re-encrypted."),
    "rate": Integer("The maximum number of records re-encrypted per second."),
    "keep_terms": Integer("How many of the newest key terms are retained even if no data uses them."),
}
_VAULT_POLICY = key_policy.KeyPolicy(max_encryptions=key_policy.VAULT_ENCRYPTIONS_MAX)
_ROTATION_DISABLED = insecure.Risk(
    "enabled",
    "automatic rotation is disabled, so the data key is rotated only before 2^31 encryptions, which AES-GCM requires",
    "set enabled=true to apply interval and max_operations",
)
_NOT_STORED_WARNING = (
    "this cluster stores its encrypted unseal keys, but can do so only with OpenPGP keys: the holders will have the"
    " only copies of the new keys. To keep storing them, cancel this rekey and start one with pgp_keys"
)
_CANCEL = {"nonce": Text("The rekey's nonce. Vault's API requires it for the first ten minutes.")}

_REKEY_POLICY = Operation.UPDATE, "sys/rekey/init"


class KeyPaths:
    """Serves the key management paths on the leader.

    make_token: stores a root token.
    event: records an audit event, given its name and fields.
    """

    def __init__(
        self,
        *,
        consensus: Consensus,
        seal: SealManager,
        make_token: MakeToken,
        recover: Recover,
        root_rotation: RootRotation,
        event: Callable[..., None],
        runtime: Runtime,
    ) -> None:
        self._consensus = consensus
        self._seal = seal
        self._recover = recover
        self._event = event
        self._runtime = runtime
        self._rekey = Rekey(consensus, seal, runtime=runtime, root_rotation=root_rotation)
        self._root = GenerateRoot(consensus, seal, make_token=make_token, token_chars=TOKEN_CHARS, runtime=runtime)
        seal.on_change(self._seal_changed)
        consensus.on_role_change(self._role_changed)

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for rekey, root token generation and key rotation."""
        read, update, delete, shares = Operation.READ, Operation.UPDATE, Operation.DELETE, Guard.SHARES
        verification = {
            read: node_operation(self._verification, "Read the progress of the rekey.", guard=shares),
            update: node_operation(self._rekey_verify, "Submit a new key share for verification.", GIVEN, guard=shares),
            delete: node_operation(
                self._verification_restart, "Restart the verification of the new key shares.", allowed_as=_REKEY_POLICY
            ),
        }
        give = node_operation(
            self._rekey_update, "Submit a current key share.", GIVEN, guard=shares, must_arrive=_may_be_active
        )
        recover = node_operation(
            self._rekey_recover,
            "Rekey with an auto-unseal provider instead of the key shares.",
            _RECOVER,
            must_arrive=_may_be_active,
        )

        backup = {
            read: node_operation(self._backup, "Read the encrypted key shares."),
            delete: node_operation(self._delete_backup, "Delete the encrypted key shares."),
        }
        stored_keys = {
            update: node_operation(
                self._store_keys, "Serve the backup's keys, and those of later rekeys, without a token."
            ),
            delete: node_operation(self._delete_stored_keys, "Delete the stored unseal keys, and stop storing them."),
        }
        recovery_backup = {
            read: node_operation(_no_recovery_keys, "Report that there are no recovery keys."),
            delete: node_operation(_nothing_to_delete, "Do nothing, because there are no recovery keys."),
        }
        root = TokenCeremony(self._root, lambda: self._event("root_token_generated"))

        def rotation_policy(alias_of: str = "") -> dict[Operation, OperationSpec]:
            return {
                read: node_operation(
                    self._policy, "Read the automatic rotation settings of the data key.", alias_of=alias_of
                ),
                update: node_operation(
                    self._set_policy,
                    "Change the automatic rotation settings of the data key.",
                    _POLICY,
                    alias_of=alias_of,
                ),
            }

        def new_key(alias_of: str = "") -> dict[Operation, OperationSpec]:
            return {update: node_operation(self._rotate, "Rotate the data key.", alias_of=alias_of)}

        def rekeying(under: str, alias_of: str = "") -> tuple[PathSpec, ...]:
            rekey = {
                read: node_operation(self._rekey_status, "Read the progress of the rekey.", guard=shares),
                update: node_operation(self._rekey_init, "Start a rekey.", _REKEY, alias_of=alias_of),
                delete: node_operation(self._rekey_cancel, "Cancel the rekey.", _CANCEL, allowed_as=_REKEY_POLICY),
            }
            return (
                PathSpec(f"{under}init", rekey, "Starts, cancels or reports on a rekey.", sudo=True),
                PathSpec(f"{under}update", {update: give}, "Authorizes the rekey with the current key shares."),
                PathSpec(f"{under}verify", verification, "Verifies the new key shares.", sudo=True),
            )

        return [
            sys_mount(
                "rekey",
                "Generates new unseal key shares.",
                *rekeying(""),
                PathSpec("recover", {update: recover}, "Rekeys when the key shares are lost.", sudo=True),
                PathSpec("backup", backup, "The current key shares, if their rekey requested a backup."),
                PathSpec("recovery-key-backup", recovery_backup, "Always empty: key shares also serve for recovery."),
                PathSpec("stored-keys", stored_keys, "The encrypted unseal keys of sys/init/keys.", sudo=True),
            ),
            sys_mount(
                "generate-root",
                "Generates a root token, authorized by key shares.",
                *root.paths("The generation of a root token."),
            ),
            sys_mount(
                "generate-root-token",
                "Generates a root token, authorized by a token and key shares (OpenBao's path).",
                *root.paths("The generation of a root token.", guard=Guard.TOKEN),
            ),
            sys_mount(
                "rotate",
                "The data encryption key.",
                PathSpec("", new_key(), "Rotates the data key.", sudo=True),
                PathSpec(
                    "config", rotation_policy(), "Automatic rotation of the data key.", sudo=True, null_clears=True
                ),
                PathSpec("keyring", new_key("sys/rotate"), "Rotates the data key (OpenBao's path).", sudo=True),
                PathSpec(
                    "keyring/config",
                    rotation_policy("sys/rotate/config"),
                    "Automatic rotation of the data key (OpenBao's path).",
                    sudo=True,
                    null_clears=True,
                ),
                *rekeying("root/", "sys/rekey/init"),  # OpenBao's names
                diagnose=self._diagnose_policy,
            ),
            sys_mount(
                "key-status",
                "The data encryption key.",
                PathSpec(
                    "",
                    {
                        read: node_operation(
                            self._key_status, "Read the data key's term, age and number of encryptions."
                        )
                    },
                    "The active data key.",
                    sudo=True,
                ),
            ),
        ]

    # --- rekey

    async def _rekey_init(self, ctx: ActionContext) -> Response:
        kinds = {"pgp": ctx.data["pgp_keys"], "age": ctx.data["age_recipients"]}
        if all(kinds.values()):
            raise InvalidArgument("use OpenPGP keys or age recipients, not both", field="age_recipients")
        kind, keys = next(((kind, keys) for kind, keys in kinds.items() if keys), ("", ()))
        shares, threshold = split_counts(ctx.data["secret_shares"] or len(keys), ctx.data["secret_threshold"])
        backup = ctx.data["backup"] or ctx.data["Backup"]
        if backup and kind != "pgp":
            raise InvalidArgument(
                "cannot request a backup of the new keys without providing PGP keys for encryption", field="backup"
            )
        recipients = validate_recipients(kind, keys, shares) if kind else None
        warnings = [] if recipients is None else recipients.find_weaknesses()
        if kind != "pgp" and await self._rekey.stores_keys():
            warnings.append(_NOT_STORED_WARNING)
        status = await self._rekey.init(
            shares=shares,
            threshold=threshold,
            verify=ctx.data["require_verification"],
            recipients=recipients,
            rotate_root_key=ctx.data["rotate_root_key"],
            backup=backup,
            protected=ctx.request.vault_api,
        )
        if status.rotate_root_key:
            warnings.append(OLD_KEYS_WARNING)
        return Response(data=rekey_response(status).data, warnings=tuple(warnings))

    async def _rekey_status(self, ctx: ActionContext) -> Response:
        return rekey_response(await self._rekey.status())

    async def _rekey_update(self, ctx: ActionContext) -> Response:
        step = await self._rekey.submit_share(ctx.data["nonce"], ctx.data["key"], deadline=_response_deadline(ctx))
        return self._new_shares_response(ctx, step) if isinstance(step, NewShares) else rekey_response(step)

    async def _rekey_recover(self, ctx: ActionContext) -> Response:
        root_key = await self._recover(ctx.data["provider"])
        shares = await self._rekey.recover(ctx.data["nonce"], root_key, deadline=_response_deadline(ctx))
        return self._new_shares_response(ctx, shares, provider=ctx.data["provider"])

    def _new_shares_response(self, ctx: ActionContext, made: NewShares, **facts: str) -> Response:
        self._event("rekey_shares_made", set_id=made.set_id, in_force=made.in_force, **facts)
        return Response(
            data={
                "complete": True,
                "nonce": ctx.data["nonce"],
                **encode_shares(made.texts, vault_api=ctx.request.vault_api),
                "pgp_fingerprints": list(made.fingerprints),
                "backup": made.backup,
                "verification_required": bool(made.verification_nonce),
                "verification_nonce": made.verification_nonce,
                "t": made.threshold,
                "n": len(made.texts),
                "set_id": made.set_id,
                "in_force": made.in_force,
            }
        )

    async def _rekey_cancel(self, ctx: ActionContext) -> Response:
        return rekey_response(await self._rekey.cancel(ctx.data["nonce"], needs_nonce=ctx.request.vault_api))

    async def _backup(self, ctx: ActionContext) -> Response:
        backup = await self._rekey.backup()
        if backup is None:
            raise FailedPrecondition("no backed-up keys found: rekey with pgp_keys and backup=true to store them")
        return backup_response(backup, vault_api=ctx.request.vault_api)

    async def _delete_backup(self, ctx: ActionContext) -> Response:
        await self._rekey.delete_backup()
        return Response()

    async def _store_keys(self, ctx: ActionContext) -> Response:
        await self._rekey.start_storing_keys()
        return Response()

    async def _delete_stored_keys(self, ctx: ActionContext) -> Response:
        await self._rekey.stop_storing_keys()
        return Response()

    async def _verification(self, ctx: ActionContext) -> Response:
        return verification_response(await self._rekey.status())

    async def _rekey_verify(self, ctx: ActionContext) -> Response:
        status = await self._rekey.verify(ctx.data["nonce"], ctx.data["key"])
        if status.complete:
            self._event("rekey_complete", set_id=status.set_id)
            if status.rotate_root_key:
                self._event("root_key_rotated", set_id=status.set_id)
        return verification_response(status)

    async def _verification_restart(self, ctx: ActionContext) -> Response:
        return verification_response(await self._rekey.restart_verification())

    # --- the keyring

    async def _rotate(self, ctx: ActionContext) -> Response:
        now_ms = self._runtime.now_ms()
        rotated = await rotation.rotate(
            self._consensus, self._seal, random_bytes=self._runtime.random_bytes, now_ms=now_ms
        )
        self._event("keyring_rotated", term=rotated.term, why="command")
        return await self._key_status(ctx)

    async def _key_status(self, ctx: ActionContext) -> Response:
        transaction = Transaction(self._consensus, self._seal.barrier)
        term = rotation.key_term(self._seal)
        policy = await key_policy.load(transaction)
        progress = await reencryption.load(transaction)
        return Response(
            data={
                "term": term.term,
                "install_time": moment(term.installed_ms),
                "encryptions": await usage.reserved(transaction, term.term),
                "terms": term.terms,
                "oldest_term": term.oldest,
                "policy": {"interval_seconds": policy.effective_interval_s, **rotation_policy_fields(policy)},
                "reencryption": None if progress is None else reencryption_response(progress),
            }
        )

    async def _policy(self, ctx: ActionContext) -> Response:
        as_vault = ctx.request.vault_api
        transaction = Transaction(self._consensus, self._seal.barrier)
        policy = await key_policy.load(transaction, _VAULT_POLICY if as_vault else None)
        fields = rotation_policy_fields(policy)
        return Response(
            data={
                "interval": 0 if as_vault and not policy.interval_s else go_duration(policy.interval_s),
                "max_operations": policy.max_encryptions,
                "effective_max_operations": fields.pop("max_encryptions"),
                "enabled": not policy.disabled,
                **fields,
            }
        )

    async def _set_policy(self, ctx: ActionContext) -> Response:
        names = {"interval": "interval_s", "max_operations": "max_encryptions"}
        updates = {name: value for name, value in ctx.data.items() if value is not None and name != "enabled"}
        changes = {names.get(name, name): value for name, value in updates.items()}
        if ctx.data["enabled"] is not None:
            changes["disabled"] = msgspec.UNSET if ctx.data["enabled"] else True
        transaction = Transaction(self._consensus, self._seal.barrier)
        is_import = (await import_state(transaction)).phase is Phase.IMPORTING  # it sends Vault's values over gRPC
        as_vault = ctx.request.vault_api or is_import
        if not as_vault and changes.get("max_encryptions", 0) > ENCRYPTIONS_PER_TERM_MAX:
            raise InvalidArgument(f"max_operations must be at most {ENCRYPTIONS_PER_TERM_MAX}", field="max_operations")
        policy = await key_policy.load(transaction, _VAULT_POLICY if as_vault else None)
        policy = msgspec.structs.replace(policy, **changes)
        warnings = insecure.accept([_ROTATION_DISABLED] if policy.disabled else [])
        await key_policy.store(transaction, policy)
        outcome = await self._consensus.propose(transaction.batch(), timeout_s=reliable_commit.ATTEMPT_TIMEOUT_S)
        if not isinstance(outcome, Applied):
            raise Conflict("the rotation settings were changed concurrently: read them and retry")
        return Response(data=(await self._key_status(ctx)).data, warnings=warnings)

    async def _diagnose_policy(self, _ctx: HandlerContext, _view: StorageView) -> AsyncIterator[Finding]:
        policy = await key_policy.load(Transaction(self._consensus, self._seal.barrier))
        if policy.disabled:
            yield Finding("config", _ROTATION_DISABLED.problem, _ROTATION_DISABLED.remedy, insecure.is_forbidden())

    # --- seal and leadership changes

    def _seal_changed(self, status: SealStatus) -> None:
        if status.sealed:
            self._discard_shares()

    def _role_changed(self, status: ConsensusStatus) -> None:
        if status.role is not Role.LEADER:
            self._discard_shares()

    def _discard_shares(self) -> None:
        """Discard the key shares submitted for a rekey or root token generation, which only an unsealed leader holds.

        The operations themselves continue on the next leader.
        """
        self._rekey.reset()
        self._root.reset()


async def _no_recovery_keys(ctx: ActionContext) -> Response:
    raise FailedPrecondition("no backed-up keys found: the key shares also serve for recovery, see sys/rekey/backup")


async def _nothing_to_delete(ctx: ActionContext) -> Response:
    return Response()


def _may_be_active(response: Response) -> bool:
    """Return whether a rekey response holds new key shares that may already have replaced the old ones.

    Such a response must reach the caller, or nobody might be able to unseal the cluster.
    """
    return response.data is not None and response.data.get("in_force", "pending") != "pending"


def _response_deadline(ctx: ActionContext) -> float:
    return asyncio.get_running_loop().time() + ctx.timeout_s * ANSWER_SHARE
