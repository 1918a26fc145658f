"""`sys/rekey`, `sys/generate-root`, `sys/rotate` and `sys/key-status`: what is done to the cluster's keys.

Members and answers hold shares, one-time pads and encoded tokens: nothing here logs, prints or quotes one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from holdfast.cluster.raft.consensus import Applied, Consensus, ConsensusStatus, Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import key_policy, reencryption, reliable_commit, rotation, usage
from holdfast.cluster.seal.generate_root import GenerateRoot, MakeToken
from holdfast.cluster.seal.initialize import split_counts
from holdfast.cluster.seal.recipients import checked
from holdfast.cluster.seal.rekey import NewShares, Rekey
from holdfast.cluster.seal.root_rotation import RootRotation
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.state import SealStatus
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    Text,
    Texts,
)
from holdfast.core.plugin.contract import ActionContext, Guard, act
from holdfast.core.plugin.times import go_duration
from holdfast.core.tokens import TOKEN_CHARS
from holdfast.proto.errors import Conflict, InvalidArgument
from holdfast.server.sys import sys_mount
from holdfast.server.sys.key_answers import (
    moment,
    pass_answer,
    policy_answer,
    rekey_answer,
    verified_answer,
)
from holdfast.server.sys.token_ceremony import GIVEN, NONCE, TokenCeremony
from holdfast.storage.envelope import ENCRYPTIONS_PER_TERM_MAX
from holdfast.storage.transaction import Transaction

ANSWER_SHARE = 0.6
"""Which part of a call's time may go into finding out whether new shares are in force. The rest is for the answer: an
answer that says "not known" and brings the shares is worth more than one that comes too late."""

Recover = Callable[[str], Awaitable[bytes]]
"""The root key, opened by the unseal provider of this name."""

_REKEY = {
    "secret_shares": Integer("How many new shares are made; 5 when not given.", default=0),
    "secret_threshold": Integer("How many of them open a node; 3 when not given.", default=0),
    "require_verification": Boolean("Whether the new shares count only once they were seen to work.", default=False),
    "pgp_keys": Texts("OpenPGP keys to encrypt the shares to, one each.", distinct=False),
    "age_recipients": Texts("age recipients to encrypt the shares to, one each.", distinct=False),
    "rotate_root_key": Boolean(
        "Also replace the root key, and invalidate all batch tokens. Implies `require_verification`.", default=False
    ),
}
_RECOVER = {"nonce": NONCE, "provider": Text("The unseal provider that opens the root key.", required=True)}
_POLICY = {
    "interval": Duration("The age at which a key is replaced; 0 for never."),
    "max_operations": Integer(
        "How many encryptions a key is replaced before.",
        minimum=key_policy.ENCRYPTIONS_MIN,
        maximum=ENCRYPTIONS_PER_TERM_MAX,
    ),
    "enabled": Boolean("Always true: a key is never used past its bound."),
    "reencrypt": Boolean("Whether data under old keys is encrypted anew."),
    "rate": Integer("How many records a second are encrypted anew at most."),
    "keep_terms": Integer("How many of the newest keys are kept when nothing is encrypted under them."),
}

_REKEY_POLICY = Operation.UPDATE, "sys/rekey/init"


class KeyPaths:
    """Every ceremony is of the leader. make_token: stores a root token. event: takes the name and the members of an
    audit event."""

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
        """What the core mounts beside `sys/`."""
        read, update, delete, shares = Operation.READ, Operation.UPDATE, Operation.DELETE, Guard.SHARES
        verification = {
            read: act(self._verification, "Read how far it has come.", guard=shares),
            update: act(self._rekey_verify, "Give a new share.", GIVEN, guard=shares),
            delete: act(self._verification_restart, "Begin it anew.", allowed_as=_REKEY_POLICY),
        }
        give = act(self._rekey_update, "Give a share.", GIVEN, guard=shares, must_arrive=_may_be_in_force)
        recover = act(self._rekey_recover, "Have a provider do it.", _RECOVER, must_arrive=_may_be_in_force)

        root = TokenCeremony(self._root, lambda: self._event("root_token_generated"))

        def rotation_policy(alias_of: str = "") -> dict[Operation, OperationSpec]:
            return {
                read: act(self._policy, "Read when keys are replaced.", alias_of=alias_of),
                update: act(self._set_policy, "Change when keys are replaced.", _POLICY, alias_of=alias_of),
            }

        def new_key(alias_of: str = "") -> dict[Operation, OperationSpec]:
            return {update: act(self._rotate, "Replace it.", alias_of=alias_of)}

        def rekeying(under: str, alias_of: str = "") -> tuple[PathSpec, ...]:
            rekey = {
                read: act(self._rekey_status, "Read how far it has come.", guard=shares),
                update: act(self._rekey_init, "Begin one.", _REKEY, alias_of=alias_of),
                delete: act(self._rekey_cancel, "Give it up.", allowed_as=_REKEY_POLICY),
            }
            return (
                PathSpec(f"{under}init", rekey, "A rekey.", sudo=True),
                PathSpec(f"{under}update", {update: give}, "The shares in force, which allow it."),
                PathSpec(f"{under}verify", verification, "The new shares, which are seen to work.", sudo=True),
            )

        return [
            sys_mount(
                "rekey",
                "New shares of the root key.",
                *rekeying(""),
                PathSpec("recover", {update: recover}, "A rekey without the shares that are lost.", sudo=True),
            ),
            sys_mount(
                "generate-root",
                "A new root token, by the holders of shares.",
                *root.paths("The generation of a root token."),
            ),
            sys_mount(
                "rotate",
                "The key that data is encrypted with.",
                PathSpec("", new_key(), "A new key.", sudo=True),
                PathSpec("config", rotation_policy(), "When keys are replaced by themselves.", sudo=True),
                PathSpec("keyring", new_key("sys/rotate"), "A new key, by OpenBao's name.", sudo=True),
                PathSpec(
                    "keyring/config",
                    rotation_policy("sys/rotate/config"),
                    "When keys are replaced, by OpenBao's name.",
                    sudo=True,
                ),
                *rekeying("root/", "sys/rekey/init"),  # OpenBao's names
            ),
            sys_mount(
                "key-status",
                "The key that data is encrypted with.",
                PathSpec("", {read: act(self._key_status, "Read what is known of it.")}, "The key in use.", sudo=True),
            ),
        ]

    # --- rekey

    async def _rekey_init(self, ctx: ActionContext) -> Response:
        kinds = {"pgp": ctx.data["pgp_keys"], "age": ctx.data["age_recipients"]}
        if all(kinds.values()):
            raise InvalidArgument("give OpenPGP keys or age recipients, not both", field="age_recipients")
        kind, keys = next(((kind, keys) for kind, keys in kinds.items() if keys), ("", ()))
        shares, threshold = split_counts(ctx.data["secret_shares"] or len(keys), ctx.data["secret_threshold"])
        recipients = checked(kind, keys, shares) if kind else None
        return rekey_answer(
            await self._rekey.init(
                shares=shares,
                threshold=threshold,
                verify=ctx.data["require_verification"],
                recipients=recipients,
                rotate_root_key=ctx.data["rotate_root_key"],
            )
        )

    async def _rekey_status(self, ctx: ActionContext) -> Response:
        return rekey_answer(await self._rekey.status())

    async def _rekey_update(self, ctx: ActionContext) -> Response:
        step = await self._rekey.give(ctx.data["nonce"], ctx.data["key"], answer_by=_answer_by(ctx))
        return self._made(step) if isinstance(step, NewShares) else rekey_answer(step)

    async def _rekey_recover(self, ctx: ActionContext) -> Response:
        root_key = await self._recover(ctx.data["provider"])
        made = await self._rekey.recover(ctx.data["nonce"], root_key, answer_by=_answer_by(ctx))
        return self._made(made, provider=ctx.data["provider"])

    def _made(self, made: NewShares, **facts: str) -> Response:
        self._event("rekey_shares_made", set_id=made.set_id, in_force=made.in_force, **facts)
        return Response(
            data={
                "complete": True,
                "keys": list(made.texts),
                "keys_base64": list(made.texts),
                "pgp_fingerprints": list(made.fingerprints),
                "backup": False,
                "verification_required": bool(made.verification_nonce),
                "verification_nonce": made.verification_nonce,
                "t": made.threshold,
                "n": len(made.texts),
                "set_id": made.set_id,
                "in_force": made.in_force,
            }
        )

    async def _rekey_cancel(self, ctx: ActionContext) -> Response:
        return rekey_answer(await self._rekey.cancel())

    async def _verification(self, ctx: ActionContext) -> Response:
        return verified_answer(await self._rekey.status())

    async def _rekey_verify(self, ctx: ActionContext) -> Response:
        status = await self._rekey.verify(ctx.data["nonce"], ctx.data["key"])
        if status.complete:
            self._event("rekey_complete", set_id=status.set_id)
            if status.rotate_root_key:
                self._event("root_key_rotated", set_id=status.set_id)
        return verified_answer(status)

    async def _verification_restart(self, ctx: ActionContext) -> Response:
        return verified_answer(await self._rekey.restart_verification())

    # --- the keyring

    async def _rotate(self, ctx: ActionContext) -> Response:
        now_ms = self._runtime.now_ms()
        made = await rotation.rotate(
            self._consensus, self._seal, random_bytes=self._runtime.random_bytes, now_ms=now_ms
        )
        self._event("keyring_rotated", term=made.term, why="command")
        return await self._key_status(ctx)

    async def _key_status(self, ctx: ActionContext) -> Response:
        transaction = Transaction(self._consensus, self._seal.barrier)
        term = rotation.key_term(self._seal)
        policy = await key_policy.load(transaction)
        at = await reencryption.load(transaction)
        return Response(
            data={
                "term": term.term,
                "install_time": moment(term.installed_ms),
                "encryptions": await usage.reserved(transaction, term.term),
                "terms": term.terms,
                "oldest_term": term.oldest,
                "policy": {"interval_seconds": policy.interval_s, **policy_answer(policy)},
                "reencryption": None if at is None else pass_answer(at),
            }
        )

    async def _policy(self, ctx: ActionContext) -> Response:
        policy = await key_policy.load(Transaction(self._consensus, self._seal.barrier))
        members = policy_answer(policy)
        return Response(
            data={
                "interval": go_duration(policy.interval_s),
                "max_operations": members.pop("max_encryptions"),
                "enabled": True,
                **members,
            }
        )

    async def _set_policy(self, ctx: ActionContext) -> Response:
        if ctx.data["enabled"] is False:
            raise InvalidArgument("enabled is always true: a key is never used past its bound", field="enabled")
        names = {"interval": "interval_s", "max_operations": "max_encryptions"}
        given = {name: value for name, value in ctx.data.items() if value is not None and name != "enabled"}
        changes = {names.get(name, name): value for name, value in given.items()}
        transaction = Transaction(self._consensus, self._seal.barrier)
        policy = await key_policy.load(transaction)
        key_policy.store(transaction, msgspec.structs.replace(policy, **changes))
        outcome = await self._consensus.propose(transaction.batch(), timeout_s=reliable_commit.ATTEMPT_TIMEOUT_S)
        if not isinstance(outcome, Applied):
            raise Conflict("the policy was changed by someone else at the same time: look at it and try again")
        return await self._key_status(ctx)

    # --- who leads

    def _seal_changed(self, status: SealStatus) -> None:
        if status.sealed:
            self._forget()

    def _role_changed(self, status: ConsensusStatus) -> None:
        if status.role is not Role.LEADER:
            self._forget()

    def _forget(self) -> None:
        """Shares belong to one leader while it is open; the ceremonies themselves go on elsewhere."""
        self._rekey.forget()
        self._root.forget()


def _may_be_in_force(response: Response) -> bool:
    """Whether an answer holds shares that may be in force. Kept back, they would be nobody's, and with them the
    cluster."""
    return response.data is not None and response.data.get("in_force", "pending") != "pending"


def _answer_by(ctx: ActionContext) -> float:
    return asyncio.get_running_loop().time() + ctx.timeout_s * ANSWER_SHARE
