"""Finds the policies, groups, entities, roles and tokens that allow an operation on a path, or below a folder.

A folder's secrets are not read. Each holder is evaluated on one path for each of its rules that reach into the folder,
so the answer also covers what is written there later.
"""

from contextlib import aclosing
from time import monotonic
from typing import Any

from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.access.holders import KINDS, Holder, list_holders
from holdfast.core.access.other_denials import find_network_rule, find_restriction
from holdfast.core.access.verdicts import Judge, Verdict, load_rules
from holdfast.core.audit_search.parameters import requested_timeout_s
from holdfast.core.identity.names import Person, add_names, find_person
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.plugin.names import paced
from holdfast.core.policy.acl import AccessRequest
from holdfast.core.policy.asked_paths import ANY_NAME, PolicyQuestion, read_policy_question
from holdfast.core.policy.evaluation import operation_spec
from holdfast.storage.transaction import Transaction

_JUDGES_MAX = 10_000
"""The number of paths whose verdicts are cached during an analysis."""


async def analyze_path(services: Services, ctx: HandlerContext, txn: Transaction) -> dict[str, Any]:
    """Examine the request's namespace, and its descendants down to the one that contains the path."""
    deadline = monotonic() + requested_timeout_s(ctx)
    operation = Operation(ctx.data["operation"] or "read")
    question = await read_policy_question(txn, ctx.scope, ctx.data["path"], operation, services.find)
    namespaces = await stored_namespaces(txn)
    target = namespaces.locate(ctx.scope.path, question.path + ANY_NAME * question.is_folder)
    namespaces.check_open(target.scope)
    routes = await Routes.load(services, txn, target.scope)
    found: dict[str, list[dict[str, Any]]] = {kind: [] for kind in KINDS}
    totals, problems = dict.fromkeys(KINDS, 0), list[str]()
    judges = _Judges(services, ctx, txn, routes, question, operation)
    person = await find_person(txn, ctx.caller.scope, ctx.scope, ctx.data["person"]) if ctx.data["person"] else None
    async with aclosing(list_holders(services, ctx, txn, target.scope, deadline, problems)) as holders:
        async for holder in holders:
            if _concerns(holder, person) and (verdict := await txn.unchecked(judges.decide(holder))):
                totals[holder.kind] += 1
                if len(found[holder.kind]) < ctx.data["limit"]:
                    found[holder.kind].append(holder.about | verdict)
    for items in found.values():
        items.sort(key=lambda item: (item["namespace"], item.get("name") or item.get("display_name") or ""))
    await add_names(txn, ctx.caller.scope, ctx.scope, found["tokens"])
    await add_names(txn, ctx.caller.scope, ctx.scope, found["entities"], id_field="id")
    notes = [*question.notes, *problems, *_general_notes(ctx.scope, routes, target.path, operation)]
    if person is not None:
        notes.append(f"only {person.label} and their tokens are listed. A new login may grant more")
    if question.is_folder and any(
        scope != target.scope and scope.path.startswith(ctx.scope.path + question.path) for scope in namespaces.scopes()
    ):
        notes.append("the namespaces below this path have their own policies: run the analysis in each of them")
    route = routes.match(target.path, operation)
    is_kv = route is not None and route.mount is not None and route.mount.type == "kv" and "path" in route.fields
    if is_kv and not (question.is_secret or question.is_folder or operation is Operation.LIST):
        notes.append('no secret is stored here now: to ask about a folder of this name, end the path with "/"')
    access = AccessRequest(target.path, operation)
    if network_rule := await find_network_rule(services, ctx, txn, routes, access):
        notes.append(f"{network_rule} limits this path to its CIDRs, for all who are listed")
    if (restriction := await find_restriction(services, ctx, txn, routes, access)) is not None:
        notes.append(f"{restriction.name} has denials for this operation, so those whom it denies are not listed")
    summary = {"path": question.label, "folder": question.is_folder, "operation": operation.value}
    return summary | {"totals": totals, "complete": not problems, "notes": notes} | found


def _concerns(holder: Holder, person: Person | None) -> bool:
    """Return whether a holder is the entity or a token of the person who was asked about, if any."""
    return person is None or (holder.token is not None and holder.token.entry.entity_id in person.ids)


def _general_notes(scope: Scope, routes: Routes, path: str, operation: Operation) -> list[str]:
    notes = ["batch tokens are not stored, so only the roles and entities that grant their policies are listed"]
    if not scope.is_root:
        notes.append("tokens of parent namespaces can have access too: run the analysis in the root namespace")
    route = routes.match(path, operation)
    if route is None:
        notes.append("no mount serves this path")
    elif route.spec.unauthenticated or route.spec.every_token:
        notes.append("policies do not apply to this path: it requires no token, or allows every token")
    elif (spec := operation_spec(route, operation)) is not None and spec.delegates:
        notes.append("this path needs no grant: every token may use it, unless a rule denies it")
    return notes


class _Judges:
    """Answers a question for each holder. routes: those of the namespace that contains the path."""

    def __init__(
        self,
        services: Services,
        ctx: HandlerContext,
        txn: Transaction,
        routes: Routes,
        question: PolicyQuestion,
        operation: Operation,
    ) -> None:
        self._services, self._ctx, self._txn = services, ctx, txn
        self._routes, self._question, self._operation = routes, question, operation
        self._judges: dict[tuple[str, str], Judge] = {}

    async def decide(self, holder: Holder) -> Verdict:
        """Return a holder's verdict on the path, or its best one in the folder."""
        question = self._question.relative_to(holder.scope.path.removeprefix(self._ctx.scope.path))
        paths = [question.path]
        if question.is_folder:
            paths = question.list_samples(await load_rules(self._services, self._txn, holder))
        best: Verdict = None
        async for path in paced(paths):
            verdict = await (await self._judge(holder.scope, path)).decide(holder)
            if verdict and verdict["access"] == "allowed":
                return verdict
            best = best or verdict
        return best

    async def _judge(self, scope: Scope, path: str) -> Judge:
        """Return the judge of a path that is relative to `scope`."""
        if (judge := self._judges.get((scope.path, path))) is None:
            services, txn, routes = self._services, self._txn, self._routes
            access = AccessRequest((scope.path + path).removeprefix(routes.scope.path), self._operation)
            restriction = await find_restriction(services, self._ctx, txn, routes, access)
            judge = Judge(services, txn, scope, routes, access, restriction)
            if len(self._judges) < _JUDGES_MAX:
                self._judges[scope.path, path] = judge
        return judge
