"""`sys/import/dry-run/`: decides batches of hypothetical requests, and hashes values with Vault's audit salts."""

import asyncio
from collections.abc import Sequence

import msgspec

from holdfast.core.audit.hashing import AUDIT_PREFIX, KEY_PATH, SALT_BYTES_MAX, split_key
from holdfast.core.dry_run.admission import DryRunAdmission, DryRunContexts, DryRunPolicy
from holdfast.core.dry_run.decider import Decider
from holdfast.core.dry_run.messages import QUESTION
from holdfast.core.mounts.router import Router, SystemMount
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.pipeline.effect_guard import EffectGuard
from holdfast.core.pipeline.intake import Intake
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.crypto.keyed_hash import KeyedHash
from holdfast.core.plugin.names import paced
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.tokens.batch import BatchTokens
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.decoding import FORMAT, decode_record

SALTS_MAX = 16
"""The maximum number of salts besides the one that hashes the cluster's own audit entries."""

_REQUESTS_PER_ITERATION = 16
"""The number of requests that are decided before yielding to other tasks."""

_SALTS_PATH = f"{AUDIT_PREFIX}/other-salts"

_REQUESTS = {"requests": Objects("Requests to decide.", members=QUESTION, required=True)}
_VALUES = {"values": Objects("Values to hash.", members={"value": Text("Value.", secret=True)}, required=True)}
_SALT = {"salt": Text("Salt of a Vault audit device.", required=True, secret=True, bytes_max=SALT_BYTES_MAX)}


class _Salts(msgspec.Struct, frozen=True, kw_only=True):
    format: int = FORMAT
    salts: tuple[bytes, ...] = ()


class DryRunEngine:
    """Serves `sys/import/dry-run/`. Its paths are import paths, so they need a root token and close at activation."""

    type = "dry-run"
    help = "Decides hypothetical requests on an imported cluster."

    def __init__(self, intake: Intake, router: Router, policies: StoredPolicies, batch: BatchTokens) -> None:
        self._intake = intake
        self._router = router
        self._policies = policies
        self._batch = batch

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount, which exists only in the root namespace."""
        return [SystemMount("sys/import/dry-run/", self, AUDIT_PREFIX)]

    def paths(self) -> Sequence[PathSpec]:
        operations = {
            "requests": OperationSpec(self._decide, "Decide requests.", _REQUESTS, reads=True, imports=True),
            "hashes": OperationSpec(_hash, "Hash values with each imported salt.", _VALUES, reads=True, imports=True),
            "salt": OperationSpec(_add_salt, "Store the salt of a further audit device.", _SALT, imports=True),
        }
        return [PathSpec(name, {Operation.UPDATE: spec}, spec.help, tree=True) for name, spec in operations.items()]

    async def _decide(self, ctx: HandlerContext, tree: StorageView) -> Response:  # noqa: ARG002
        decider, results = self._build_decider(ctx), []
        for question in ctx.data["requests"]:
            results.append(await decider.decide(question))
            if len(results) % _REQUESTS_PER_ITERATION == 0:
                await asyncio.sleep(0)
        return Response(data={"results": msgspec.to_builtins(results)}, audit_as_one_hash=True)

    def _build_decider(self, ctx: HandlerContext) -> Decider:
        """Return a decider for one batch. It has its own network guard, so that no denial is counted or logged."""
        runtime, policy = self._intake.runtime, DryRunPolicy(self._policies)
        network = NetworkGuard(runtime=runtime)
        contexts = DryRunContexts(
            EffectGuard(self._router, policy, network, runtime),
            runtime=runtime,
            longest_ttl_s=ctx.longest_ttl_s,
            default_ttl_s=ctx.default_ttl_s,
            api_url=ctx.api_url,
        )
        admission = DryRunAdmission(
            policy,
            node_id=self._intake.node_id,
            router=self._router,
            batch=self._batch,
            contexts=contexts,
            network=network,
            runtime=runtime,
        )
        return Decider(self._intake, admission, policy, self._policies)


async def _hash(ctx: HandlerContext, tree: StorageView) -> Response:
    _, first = split_key(await tree.get(KEY_PATH))
    hashers = [KeyedHash(salt) for salt in (first, *await _load_salts(tree)) if salt]
    hashes = [
        [hasher.hex(item["value"].encode(errors="surrogatepass")) for hasher in hashers]
        async for item in paced(ctx.data["values"])
    ]
    return Response(data={"hashes": hashes}, audit_as_one_hash=True)


async def _add_salt(ctx: HandlerContext, tree: StorageView) -> Response:
    salts = tuple(dict.fromkeys((*await _load_salts(tree), ctx.data["salt"].encode())))
    if len(salts) > SALTS_MAX:
        raise FailedPrecondition(f"the cluster stores at most {SALTS_MAX} further salts: replay another device's log")
    tree.put(_SALTS_PATH, msgspec.msgpack.encode(_Salts(salts=salts)))
    return Response()


async def _load_salts(tree: StorageView) -> tuple[bytes, ...]:
    return (decode_record(await tree.get(_SALTS_PATH), _Salts, "the imported audit salts") or _Salts()).salts
