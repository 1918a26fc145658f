"""`sys/policies/acl` manages policies; `sys/capabilities-*` and `sys/why-denied` evaluate them for a token."""

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice
from typing import Any

from msgspec.structs import replace

from holdfast.common.hcl import TEXT_BYTES_MAX, plain
from holdfast.common.kv_paths import KvPath
from holdfast.common.policy_outline import ALLOW_SLASHES
from holdfast.core import tokens
from holdfast.core.identity import with_identity
from holdfast.core.identity.context import alias_mounts
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import MatchedPath, Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable, mount_table
from holdfast.core.mounts.vault_rights import needs_create
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    Handler,
    HandlerContext,
    IfEmpty,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.effects import Effect, Via, with_effects
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.presentation import POLICY, Format
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.policy.acl import AccessRequest, Acl, Decision, MergedRules
from holdfast.core.policy.asked_paths import ANY_NAME, FindPath, PolicyQuestion, clean_path, read_policy_question
from holdfast.core.policy.evaluation import Decider, Evaluator, access_in_vault_mode
from holdfast.core.policy.kv_paths import locate_kv_path
from holdfast.core.policy.lint import (
    denied_empty_values,
    empty_restrictions,
    find_errors,
    overridden_subscriptions,
    short_kv_paths,
    unmatchable_rules,
    weak_restrictions,
)
from holdfast.core.policy.person_token import find_person_token
from holdfast.core.policy.rules import Capability, Rule
from holdfast.core.policy.store import (
    BLOCKING_TEXT,
    StoredPolicies,
    allows_slashes,
    encode_policy,
    policy_name,
    policy_text,
    store_allows_slashes,
)
from holdfast.core.policy.subscriptions import decide_events
from holdfast.core.policy_names import DEFAULT_POLICY, POLICY_FOLDER, WRAPPING_POLICY, policy_prefix
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken, global_store, tokens_prefix
from holdfast.core.tokens.batch import BATCH_CHARS_MAX, BATCH_PREFIX, BatchTokens
from holdfast.core.tokens.resolution import TokenName
from holdfast.core.tokens.store import address_allowed
from holdfast.core.vault_mode_setting import read_setting
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

type _Match = Callable[[str, Operation], MatchedPath | None]

_PATHS_MAX = 10_000
"""The maximum number of paths in one capabilities request. It is Vault's limit on the length of a JSON array."""

_POLICIES_MAX = 256

_PROBLEMS_MAX = 10
"""The maximum number of problems of one kind that are reported for a policy."""

_OUTSIDE = "a token has no access outside its namespace, which is {}: send the request to that namespace"

_ENTITY_REJECTED = "the token's entity is disabled or deleted, so each of its requests is denied"

_SEND_ADDRESS = "to check a client, give its remote address"

_BY_CREATOR = "the token's own policies allow this request, but it is also bound by those of its creator"

_TOKEN: dict[str, Field] = {
    "token": TokenName("Token whose capabilities are checked.", bytes_max=BATCH_CHARS_MAX, required=True, secret=True)
}

_TEXT: dict[str, Field] = {
    "policy": Text(
        "Policy document in HCL or JSON, optionally base64-encoded.",
        bytes_max=2 * TEXT_BYTES_MAX,
        value_format=Format.MULTILINE,
    ),
    "rules": Text("Deprecated name for policy.", bytes_max=2 * TEXT_BYTES_MAX, deprecated="policy"),
    ALLOW_SLASHES: Boolean(
        'Whether a value in one of the policy\'s identity templates may contain "/". Unchanged if omitted.',
        default=None,
    ),
}

_BUILT_IN = (DEFAULT_POLICY, ROOT_POLICY, WRAPPING_POLICY)


_LEGACY_EFFECTS = (
    Effect("policy.list", "list /sys/policies/acl", (Via("list "), Via("read "))),
    *(
        Effect(f"policy.{verb}", f"{operation} /sys/policies/acl/{{name...}}", (Via(f"{operation} {{name...}}"),))
        for operation, verb in (("read", "read"), ("update", "write"), ("delete", "delete"))
    ),
)
"""Maps `sys/policy`, Vault's older name, to `sys/policies/acl`, so that restrictions on the latter cover both."""


type FindNetworkRule = Callable[[HandlerContext, Transaction, Scope, Evaluator, AccessRequest], Awaitable[str]]
"""Describes the enforced network rule that denies a request in a namespace, or returns "".

A request without an address is denied by each rule that applies to it.
"""


def policy_mounts(
    policies: StoredPolicies, batch: BatchTokens, find: FindPath | None = None, network: FindNetworkRule | None = None
) -> Sequence[SystemMount]:
    """Return the system mounts for managing and evaluating ACL policies. find: `Router.find`."""
    queries = _CapabilityQueries(policies, batch, find, network)
    return [
        SystemMount("sys/policies/acl/", _Policies(policies), Scope.shared),
        SystemMount("sys/policy/", _Policies(policies, _LEGACY_EFFECTS), Scope.shared),
        *map(_single_path_mount, queries.paths()),
    ]


def _single_path_mount(spec: PathSpec) -> SystemMount:
    """Return a system mount for a single path. `spec.pattern` is its name below `sys/`."""
    help_ = spec.help or next(iter(spec.operations.values())).help
    path = PathSpec("", spec.operations, help_, sudo=spec.sudo, tree=True)  # reads policies and tokens
    return SystemMount(f"sys/{spec.pattern}/", Paths(spec.pattern, help_, (path,), sole_routes=("",)), policy_prefix)


class _Policies:
    """Serves `sys/policies/acl`. Its view is the namespace's replicated data, which includes the mount table."""

    type = "policy"
    help = "ACL policies, which define what tokens may do."
    sole_routes = ("", "{name...}")

    def __init__(self, policies: StoredPolicies, effects: Sequence[Effect] = ()) -> None:
        self._policies = policies
        self._effects = effects

    def paths(self) -> Sequence[PathSpec]:
        listing = OperationSpec(_list, "List the policies.")
        writing = OperationSpec(self._write, "Create or update a policy.", _TEXT)
        paths = (
            PathSpec("", {Operation.READ: listing, Operation.LIST: listing}, "The names of the ACL policies."),
            PathSpec(
                "{name...}",
                {
                    Operation.READ: OperationSpec(_read, "Read a policy."),
                    Operation.UPDATE: writing,
                    Operation.DELETE: OperationSpec(_delete, "Delete a policy."),
                },
                "An ACL policy.",
                captures={"name": "Name of the policy. It is converted to lowercase."},
                caseless=True,
                exists=_exists,
            ),
        )
        return with_effects(paths, self._effects)

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = policy_name(ctx.fields["name"].lower())
        if name in (ROOT_POLICY, WRAPPING_POLICY):
            raise InvalidArgument(f"the policy {name} cannot be changed", field="name")
        text = plain(ctx.data["policy"] or ctx.data["rules"])
        if not text.strip():
            raise InvalidArgument("policy is required: provide the policy document", field="policy")
        rules = await self._policies.parse(text)
        accessors = await _mount_accessors(ctx, view) if any(rule.template for rule in rules) else set()
        kv_paths = await _locate_kv_paths(ctx, view, rules)
        async for rule in paced(rules):
            if error := next(find_errors(rule, accessors, kv_paths[rule.pattern], kv_paths), None):
                raise InvalidArgument(error, field="policy")
        if (has_slashes := ctx.data[ALLOW_SLASHES]) is None:  # Terraform's provider cannot send the parameter
            has_slashes = await allows_slashes(view, name, await _stored_text(view, name) or "")
        view.put(f"{POLICY_FOLDER}/{name}", encode_policy(text))
        await store_allows_slashes(view, name, text, is_allowed=has_slashes)
        unmatchable = islice(unmatchable_rules(rules, accessors), _PROBLEMS_MAX)
        ignored = sorted({word for rule in rules for word in rule.ignored})
        if not rules:
            return Response(warnings=("the policy has no rules, so it allows nothing",))
        unused = [f"{word} has no effect in Holdfast" for word in ignored if word != "comment"]
        unused += islice(overridden_subscriptions(rules).values(), _PROBLEMS_MAX)
        if not ctx.vault_api:  # Vault's clients expect 204, and a warning makes it 200
            unused += islice(short_kv_paths(rules, accessors, kv_paths.get), _PROBLEMS_MAX)
            unused += islice(chain(empty_restrictions(rules), denied_empty_values(rules)), _PROBLEMS_MAX)
        return Response(warnings=(*unmatchable, *islice(weak_restrictions(rules), _PROBLEMS_MAX), *unused))

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:
        """Report rules that can never match or that deny less than they appear to."""
        accessors = await _mount_accessors(ctx, view)
        for name in await _stored_names(view):
            text = await _stored_text(view, name) or ""
            if text == BLOCKING_TEXT:
                problem = "the import could not translate this policy, so its tokens are denied every request"
                yield Finding(name, problem, "write the policy again", invalid=True)
            for finding in diagnose_rules(name, await self._policies.parse(text), accessors):
                yield finding
            await asyncio.sleep(0)


def diagnose_rules(path: str, rules: Sequence[Rule], accessors: set[str]) -> Iterator[Finding]:
    """Yield the findings of one policy. accessors: those of the auth methods that its templates may name."""
    for problem in islice(unmatchable_rules(rules, accessors), _PROBLEMS_MAX):
        yield Finding(path, problem, "correct or remove the rule", invalid=True)
    for problem in islice(empty_restrictions(rules), _PROBLEMS_MAX):
        yield Finding(path, problem, "correct or remove the rule")
    for problem in islice(chain(weak_restrictions(rules), denied_empty_values(rules)), _PROBLEMS_MAX):
        yield Finding(path, problem, "check that the rule denies what you intend")
    for problem in islice(overridden_subscriptions(rules).values(), _PROBLEMS_MAX):
        yield Finding(path, problem, "check that no subscriber needs these events")


async def _mount_accessors(ctx: HandlerContext, view: StorageView) -> set[str]:
    mounts = (await alias_mounts(ctx, view)).mounts
    return {mount.accessor for mount in mounts.values()}


async def _locate_kv_paths(ctx: HandlerContext, view: StorageView, rules: Sequence[Rule]) -> dict[str, KvPath | None]:
    """Return the place of each rule's pattern in a KV version 2 mount, or None."""
    if not isinstance(view, View):  # there are no mounts outside a node
        return dict.fromkeys(rule.pattern for rule in rules)
    txn = transaction_of(view)
    return {rule.pattern: await locate_kv_path(txn, ctx.scope, rule.pattern) async for rule in paced(rules)}


async def _stored_text(view: StorageView, name: str) -> str | None:
    return policy_text(name, await view.get(f"{POLICY_FOLDER}/{name}"))


async def _stored_names(view: StorageView) -> list[str]:
    return [name async for name in scan_tree(view, POLICY_FOLDER, alphabetical=True)]


async def _list(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    names = sorted({*await _stored_names(view), DEFAULT_POLICY, ROOT_POLICY})
    return Response(data={"keys": names, "policies": names})


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    name = policy_name(ctx.fields["name"].lower())
    return name in _BUILT_IN or await view.get(f"{POLICY_FOLDER}/{name}") is not None


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    name = policy_name(ctx.fields["name"].lower())
    text = "" if name == ROOT_POLICY else await _stored_text(view, name)
    if text is None:
        raise NotFound("no such policy: see sys/policies/acl")
    slashes = {ALLOW_SLASHES: True} if await allows_slashes(view, name, text) else {}
    return Response(data={"name": name, "policy": text, "rules": text} | slashes)


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    name = policy_name(ctx.fields["name"].lower())
    if name in _BUILT_IN:
        raise InvalidArgument(f"the policy {name} cannot be deleted", field="name")
    if await view.get(f"{POLICY_FOLDER}/{name}") is not None:
        view.delete(f"{POLICY_FOLDER}/{name}")
        await store_allows_slashes(view, name, "", is_allowed=False)
    return Response()


@dataclass(frozen=True)
class _PolicyHolder:
    """A token whose access is explained, or policies that stand for one."""

    token: AuthenticatedToken
    rejection: str = ""
    """Why each of its requests is rejected: its entity is disabled or deleted."""


class _CapabilityQueries:
    """Evaluates policies for paths relative to the named namespace. Its handlers receive the whole storage tree."""

    def __init__(
        self, policies: StoredPolicies, batch: BatchTokens, find: FindPath | None, network: FindNetworkRule | None
    ) -> None:
        self._network = network
        self._find = find
        self._policies = policies
        self._batch = batch

    def paths(self) -> Sequence[PathSpec]:
        accessor = "Accessor of the token to check."
        queries: dict[str, Field] = {
            "paths": Texts(
                "Paths to check, as a list or separated by commas.", count_max=_PATHS_MAX, if_empty=IfEmpty.NOTHING
            ),
            "path": Texts("Deprecated name for paths.", count_max=_PATHS_MAX, if_empty=IfEmpty.NOTHING),
            "sources": Boolean(
                "Include the source of each policy (the token, the entity or a group), and the capabilities that"
                " another rule withholds.",
                default=False,
            ),
        }
        why_fields = {
            "path": Text("Path of the denied request, or a folder for everything below it.", required=True),
            "operation": Text(
                "Operation of the denied request, or subscribe for an event.",
                default="read",
                choices=(*Operation, Capability.SUBSCRIBE),
            ),
            "accessor": TokenName(accessor),
            "person": Text(
                "Name, email address or entity ID of a person, to check their latest login's token instead."
            ),
            "policies": Texts(
                "Policies to evaluate instead of a token's policies.",
                count_max=_POLICIES_MAX,
                refers_to=POLICY,
                if_empty=IfEmpty.EVERYTHING,
            ),
            "parameters": Object("Parameters of the denied request."),
            "wrap_ttl": Duration("Wrapping TTL of the denied request."),
            "remote_address": Text("Client IP address of the denied request, for network rules and bound_cidrs."),
        }
        of_own = {
            **queries,
            "token": Text("Ignored. Accepted because Vault clients send the calling token.", secret=True),
        }
        of_accessor = {**queries, "accessor": TokenName(accessor, required=True)}
        return (
            _query_path(
                "capabilities-self", self._own, "Return the calling token's capabilities on the given paths.", of_own
            ),
            _query_path(
                "capabilities",
                self._of_token,
                "Return a token's capabilities on the given paths.",
                {**queries, **_TOKEN},
            ),
            _query_path(
                "capabilities-accessor",
                self._of_accessor,
                "Return a token's capabilities on the given paths.",
                of_accessor,
            ),
            _query_path(
                "why-denied",
                self._why_denied,
                "Explain which policy rules decide a request and what it lacks.",
                why_fields,
                sudo=True,
            ),
        )

    async def _own(self, ctx: HandlerContext, view: StorageView) -> Response:
        token = AuthenticatedToken(ctx.caller.token_hash, ctx.caller.token, ctx.caller.scope)
        return await self._capabilities(ctx, view, _PolicyHolder(await with_identity(_tree(view), token)))

    async def _of_token(self, ctx: HandlerContext, view: StorageView) -> Response:
        token, token_store = ctx.data["token"], _tree(view).view(tokens_prefix(ctx.scope))
        if token.startswith(BATCH_PREFIX):
            result = await self._batch.lookup(token_store, token, now=ctx.now, mounted=ctx.auth_mounts, scope=ctx.scope)
        else:
            result = await tokens.by_token(token_store, token, now=ctx.now, mounted=ctx.auth_mounts)
        return await self._capabilities(ctx, view, await _holder(ctx, view, result))

    async def _of_accessor(self, ctx: HandlerContext, view: StorageView) -> Response:
        return await self._capabilities(ctx, view, await _holder_by_accessor(ctx, view))

    async def _capabilities(self, ctx: HandlerContext, view: StorageView, holder: _PolicyHolder) -> Response:
        paths = ctx.data["paths"] or ctx.data["path"]
        if not paths:
            raise InvalidArgument("paths is required: provide at least one path", field="paths")
        withheld = {}
        within = {path: own async for path in paced(paths) if (own := _in_served_namespace(ctx, path)) is not None}
        token = holder.token
        result: dict[str, Sequence[str]] = {path: [Capability.DENY] for path in paths}
        if ROOT_POLICY in token.policies and not holder.rejection:
            result = {path: [ROOT_POLICY] for path in paths}
        elif not holder.rejection:
            below = ctx.scope.path.removeprefix(token.scope.path)
            vault_mode = (await read_setting(_tree(view))).enabled
            async for path, own in paced(within.items()):
                child, inner, match = await self._locate(view, ctx.scope, own)
                evaluator = self._evaluator(view, token, match, below + child, vault_mode=vault_mode)
                listed, void = await evaluator.list_capabilities(inner)
                if void:
                    withheld[path] = sorted(void)
                result[path] = sorted(listed - void or {Capability.DENY})
        data: dict[str, Any] = {**result}
        if len(paths) == 1:
            data["capabilities"] = result[paths[0]]  # as Vault does for a single path
        if ctx.data["sources"]:
            data["policy_sources"] = _sources(token)
            if holder.rejection:
                data["entity_disabled"] = True
            if withheld:
                data["withheld_capabilities"] = withheld
        warnings = () if within.keys() == result.keys() else (_OUTSIDE.format(ctx.scope.path),)
        return Response(data=data, warnings=(*warnings, *filter(None, (holder.rejection,))))

    async def _why_denied(self, ctx: HandlerContext, view: StorageView) -> Response:
        requested = ctx.data["operation"] or "read"
        operation = Operation.READ if requested == Capability.SUBSCRIBE else Operation(requested)
        typed = ctx.data["path"] if ctx.moved_from is None else clean_path(ctx.data["path"])
        within = typed if ctx.moved_from is None else _in_served_namespace(ctx, typed)
        if within is None:
            split(typed, operation)
            question = PolicyQuestion(typed, ())
        else:
            question = await read_policy_question(_tree(view), ctx.scope, within, operation, self._find)
        notes = list(question.notes)
        if within is not None and ctx.moved_from is not None:
            notes.append(f"the paths are relative to the token's namespace, which is {ctx.scope.path or 'root'}")
        names = ctx.data["policies"]
        if person := ctx.data["person"]:
            if names or ctx.data["accessor"]:
                raise InvalidArgument("provide only one of person, accessor and policies", field="person")
            token, note = await find_person_token(ctx, _tree(view), person)
            holder = await _holder(ctx, view, token)
            notes.append(note)
        else:
            holder = _assume_holder(ctx, names) if names else await _holder_by_accessor(ctx, view)
        explain = partial(self._explain_request, ctx, view, holder, operation, is_outside=within is None)
        if not question.is_folder:
            return Response(data=await explain(question.path, notes))
        acls = [
            await self._policies.acl(_tree(view), one.scope, one.policies, one.caller.facts)
            for one in (holder.token, *holder.token.ceilings)
        ]
        samples = question.list_samples(acls)
        return Response(data=_explain_folder([await explain(path, list(notes)) async for path in paced(samples)]))

    async def _explain_request(
        self,
        ctx: HandlerContext,
        view: StorageView,
        holder: _PolicyHolder,
        operation: Operation,
        path: str,
        notes: list[str],
        *,
        is_outside: bool,
    ) -> dict[str, Any]:
        """Explain the decision on one API path. is_outside: the path is not in the token's namespace."""
        requested, names = ctx.data["operation"] or "read", ctx.data["policies"]
        token = holder.token
        address = ctx.data["remote_address"]
        client = f"[{address}]:0" if ":" in address else f"{address}:0"
        networks = ", ".join(token.entry.bound_cidrs)
        if networks and not address:
            notes.append(f"the token works only from {networks}: {_SEND_ADDRESS}")
        summary: dict[str, Any] = {"path": path, "operation": str(requested)}
        if notes:
            summary["notes"] = notes
        summary["policies"] = list(token.policies)
        if not names:
            summary["policy_sources"] = _sources(token)
        if address and not address_allowed(token.entry, client):
            detail = f"the token works only from {networks} (bound_cidrs)"
            return summary | {"allowed": False, "reason": "token_network", "detail": detail}
        if holder.rejection:
            return summary | {"allowed": False, "reason": "entity", "detail": holder.rejection}
        if is_outside:
            detail = _OUTSIDE.format(ctx.scope.path)
            return summary | {"allowed": False, "reason": "namespace", "detail": detail}
        child, inner, match = await self._locate(view, ctx.scope, path)
        access = AccessRequest(
            inner,
            operation,
            ctx.data["parameters"] or {},
            wrap_s=ctx.data["wrap_ttl"],
            address=client,
            now=ctx.now,
        )
        acl = await self._policies.acl(_tree(view), token.scope, token.policies, token.caller.facts)
        evaluator = self._evaluator(view, token, match, child, vault_mode=acl.vault_mode)
        if network_rule := await self._find_network_rule(ctx, view, path, evaluator, access):
            if address:
                detail = f"{network_rule} does not allow {address} to use this path"
                return summary | {"allowed": False, "reason": "network_rule", "detail": detail}
            notes.append(f"{network_rule} limits this path to its CIDRs: {_SEND_ADDRESS}")
            summary["notes"] = notes
        if ROOT_POLICY in token.policies:
            return summary | {"allowed": True, "reason": "root", "detail": "the root policy allows it"}
        stored = _tree(view).view(policy_prefix(token.scope))
        summary["missing_policies"] = [
            name for name in token.policies if policy_text(name, await stored.get(name)) is None
        ]
        if requested == Capability.SUBSCRIBE:
            decision = await decide_events(evaluator, access)
            return summary | _explain_events(decision, acl) | {"deciding_path": child + inner}
        outcome = await evaluator.explain(access)
        if (
            not outcome.decision.allowed
            and token.ceilings
            and (await next(evaluator.split()).explain(access)).decision.allowed
        ):
            summary["notes"] = [*notes, _BY_CREATOR]
        elif not (outcome.decision.allowed or acl.vault_mode):
            deciders = [await self._decider_in_vault_mode(view, one) for one in (token, *token.ceilings)]
            in_vault_mode = replace(evaluator, deciders=tuple(deciders), vault_mode=True)
            if note := await self._explain_vault_mode(in_vault_mode, access):
                summary["notes"] = [*notes, f"{note}: see `holdfast operator vault-mode`"]
                summary["allowed_in_vault_mode"] = True
        return (
            summary
            | _explain(outcome.decision, acl)
            | {"deciding_path": child + outcome.path, "effects_not_evaluated": list(outcome.not_evaluated)}
        )

    async def _find_network_rule(
        self, ctx: HandlerContext, view: StorageView, path: str, evaluator: Evaluator, access: AccessRequest
    ) -> str:
        """Describe the network rule that denies a request, or return "". path: with its descendant namespaces."""
        if self._network is None:
            return ""
        scope = (await stored_namespaces(_tree(view))).locate(ctx.scope.path, path).scope
        return await self._network(ctx, _tree(view), scope, evaluator, access)

    async def _decider_in_vault_mode(self, view: StorageView, token: AuthenticatedToken) -> Decider:
        stored = await self._policies.acl(_tree(view), token.scope, token.policies)
        acl = Acl.union([stored], vault_mode=True, strict=(await read_setting(_tree(view))).strict_rules)
        return partial(self._policies.apply, await self._policies.render(acl, partial(acl.fill, token.caller.facts)))

    async def _explain_vault_mode(self, evaluator: Evaluator, access: AccessRequest) -> str:
        """Return a note if Vault mode would allow a request that is denied without it, and otherwise ""."""

        async def allows(query: AccessRequest) -> bool:
            return (await evaluator.explain(query)).decision.allowed

        note = "Vault mode is off, and would allow this request"
        found = evaluator.match(access.path, access.operation)
        if await allows(access_in_vault_mode(found, access)):
            return note
        if (
            found is not None
            and access.operation is Operation.UPDATE
            and found.spec.exists is None
            and needs_create(found.endpoint, found.spec, vault_mode=True)
            and await allows(replace(access, operation=Operation.CREATE))
        ):
            return f"{note} if the object does not exist yet"
        return ""

    async def _locate(self, view: StorageView, scope: Scope, path: str) -> tuple[str, str, _Match]:
        """Split a path into the descendant namespaces that it begins with and the rest, and return their routes."""
        place = (await stored_namespaces(_tree(view))).locate(scope.path, path)
        match = partial(self._match, await mount_table(_tree(view), place.scope), place.scope)
        return place.scope.path.removeprefix(scope.path), place.path, match

    def _evaluator(
        self, view: StorageView, token: AuthenticatedToken, match: _Match, prefix: str, *, vault_mode: bool
    ) -> Evaluator:
        deciders = tuple(partial(self._policies.decide, _tree(view), one) for one in (token, *token.ceilings))
        return Evaluator(deciders=deciders, match=match, prefix=prefix, vault_mode=vault_mode)

    def _match(self, table: MountTable, scope: Scope, path: str, operation: Operation) -> MatchedPath | None:
        """Return the route of a path, or None if this namespace has no such route."""
        try:
            return None if self._find is None else self._find(table, path, operation, scope)
        except InvalidArgument, NotFound, Unimplemented:
            return None


def _query_path(
    pattern: str, handler: Handler, help_: str, fields: Mapping[str, Field], *, sudo: bool = False
) -> PathSpec:
    """Declare a query path. It changes nothing, so it takes no object lock."""
    return PathSpec(pattern, {Operation.UPDATE: OperationSpec(handler, help_, fields, serialize=False)}, sudo=sudo)


def _in_served_namespace(ctx: HandlerContext, path: str) -> str | None:
    """Convert a path from the namespace that the client named to `ctx.scope`. Return None if it is outside that."""
    full_path = (ctx.moved_from or ctx.scope).path + path.removeprefix("/")
    return full_path.removeprefix(ctx.scope.path) if full_path.startswith(ctx.scope.path) else None


def _sources(token: AuthenticatedToken) -> dict[str, list[str]]:
    """Return the sources of each policy: "token", "entity", or "group " followed by the group's name."""
    identity_sources = {} if token.identity is None else token.identity.sources
    return {
        policy: [*(["token"] if policy in token.entry.policies else []), *identity_sources.get(policy, ())]
        for policy in token.policies
    }


def _explain(decision: Decision, acl: Acl) -> dict[str, Any]:
    return {
        "allowed": decision.allowed,
        "reason": decision.reason.value,
        "detail": decision.detail or "the deciding rule allows it",
        "missing_capability": decision.missing.value if decision.missing else None,
        "deciding_rule": None if decision.deciding is None else _rule(decision.deciding),
        "other_rules": [_rule(granted) for granted in decision.considered[1:]],
        "rules_not_filled": [
            {"path": source.rule.pattern, "policy": source.policy, "line": source.rule.line} for source in acl.unfilled
        ],
    }


def _explain_folder(explanations: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Combine the explanations of a folder's samples. It is allowed only if all of it is."""
    denied = [one for one in explanations if not one["allowed"]]
    if not denied or len(denied) == len(explanations):
        return explanations[0]
    note = "only a part of the folder is allowed"
    for verdict, is_allowed in (("allowed", True), ("denied", False)):
        paths = [one["path"] for one in explanations if one["allowed"] is is_allowed]
        note += f"; {verdict}: {', '.join(paths[:_PROBLEMS_MAX])}{' and more' * (len(paths) > _PROBLEMS_MAX)}"
    return denied[0] | {"notes": [*denied[0]["notes"], f"{note} ({ANY_NAME} is any other name)"]}


def _explain_events(decision: Decision, acl: Acl) -> dict[str, Any]:
    explanation: dict[str, Any] = _explain(decision, acl) | {"effects_not_evaluated": []}
    if decision.allowed and decision.deciding is not None:
        types = ", ".join(sorted(decision.deciding.event_types))
        explanation["detail"] = f"the deciding rule allows events of these types: {types}"
    return explanation


def _rule(granted: MergedRules) -> dict[str, Any]:
    return {
        "path": granted.pattern,
        "capabilities": sorted(granted.capabilities),
        "from": [{"policy": source.policy, "line": source.rule.line} for source in granted.sources],
        **({"list_filters": [one.source for one in granted.list_filters]} if granted.list_filters else {}),
    }


async def _holder_by_accessor(ctx: HandlerContext, view: StorageView) -> _PolicyHolder:
    accessor = ctx.data["accessor"]
    if not accessor:
        raise InvalidArgument("accessor is required: provide the accessor of a token", field="accessor")
    store = await global_store.find_store(_tree(view), ctx.scope, accessor)
    return await _holder(ctx, view, await tokens.by_accessor(store, accessor, now=ctx.now, mounted=ctx.auth_mounts))


async def _holder(ctx: HandlerContext, view: StorageView, result: AuthenticatedToken | None) -> _PolicyHolder:
    if result is None:
        raise NotFound("no such token: it does not exist, has expired or was revoked")
    token = dataclasses.replace(result, scope=ctx.scope)
    try:
        return _PolicyHolder(await with_identity(_tree(view), token))
    except PermissionDenied:
        return _PolicyHolder(token, _ENTITY_REJECTED)


def _assume_holder(ctx: HandlerContext, names: Sequence[str]) -> _PolicyHolder:
    entry = replace(tokens.NOBODY.entry, policies=tuple(names))
    return _PolicyHolder(AuthenticatedToken("", entry, ctx.scope))


def _tree(view: StorageView) -> Transaction:
    """Return the view as a transaction. Paths that declare `tree` receive the whole storage tree."""
    assert isinstance(view, Transaction)
    return view
