"""Finds who can read each of many secrets, without evaluating every holder for every secret.

Holders with the same rules share a `_Profile`. An index of all patterns finds the profiles that may grant a secret. A
decision depends only on which of a profile's patterns match, so each such set of patterns is evaluated once, by the
`Judge` that also answers `who-can`.
"""

import dataclasses
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from holdfast.common.policy_patterns import intersect
from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.access.holders import Holder
from holdfast.core.access.review_reads import Reader, entity_grant_id, token_grant_id
from holdfast.core.access.verdicts import Judge, Verdict, load_rules
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import Operation
from holdfast.core.plugin.internal.restrictions import Restriction
from holdfast.core.plugin.names import paced
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.denials import Denials
from holdfast.core.policy.patterns import Trie
from holdfast.core.tokens import ROOT_POLICY
from holdfast.storage.transaction import Transaction

_KINDS = {"policies": "policy", "groups": "group", "entities": "entity", "roles": "role", "tokens": "token"}


@dataclass(eq=False, repr=False)
class Grant:
    """A policy, group, entity, role or kind of token that may have access. An entity includes its tokens."""

    id: str
    kind: str
    namespace: str
    name: str
    entity_id: str = ""
    group_id: str = ""
    account: str = ""
    """For a role that belongs to one user or application, its name."""
    policies: set[str] = field(default_factory=set)
    """The policies whose rules granted it a secret."""
    secrets: int = 0
    last_read: str = ""

    def describe(self) -> dict[str, Any]:
        """Return the response fields."""
        about = {"id": self.id, "kind": self.kind, "namespace": self.namespace, "name": self.name}
        usage = {"policies": sorted(self.policies), "secrets": self.secrets, "last_read": self.last_read or None}
        return about | ({"entity_id": self.entity_id} if self.entity_id else {}) | usage


type Access = tuple[tuple[Grant, str], ...]
"""The grants of a secret, each with "allowed" or "conditional". Equal ones are one object."""


@dataclass(eq=False, repr=False)
class _Profile:
    """Holders for which the policies decide alike in the folder."""

    patterns: frozenset[str]
    has_open_templates: bool
    """A template without a value may match, so its verdict depends on the secret's name itself."""
    members: list[tuple[Holder, Grant]] = field(default_factory=list)
    verdicts: dict[frozenset[str], Verdict] = field(default_factory=dict)
    """By the patterns that match."""


class _Patterns:
    """The patterns of one namespace's profiles."""

    def __init__(self, scope: Scope) -> None:
        self.scope = scope
        self._trie = Trie[None]()
        self._denying: set[str] = set()
        self._denials: Denials[str] | None = None
        self._granted = defaultdict[str, list[_Profile]](list)

    def add(self, profile: _Profile, patterns: Sequence[tuple[str, bool]]) -> None:
        """Index a profile. All must be added before the first `match`."""
        for pattern, is_denial in patterns:
            self._trie.add(pattern, None)
            if is_denial:
                self._denying.add(pattern)
            else:
                self._granted[pattern].append(profile)

    def match(self, path: str, kv_depth: int) -> tuple[frozenset[str], list[_Profile]]:
        """Return the patterns that match a path, and the profiles that have one of them as a grant."""
        self._denials = self._denials or Denials((pattern, pattern) for pattern in self._denying)
        hits = [pattern for pattern, _ in (*filter(None, [self._trie.exact(path)]), *self._trie.matches(path))]
        profiles = dict.fromkeys(profile for pattern in hits for profile in self._granted.get(pattern, ()))
        return frozenset((*hits, *(denial.rules for denial in self._denials.find(path, kv_depth)))), list(profiles)


class GrantIndex:
    """Answers who can read a secret of one folder.

    routes: those of the folder's namespace. prefix: the beginning of the secrets' API paths there.
    versioned_mount: the mount's path if it is KV version 2, and otherwise "".
    """

    def __init__(self, services: Services, txn: Transaction, routes: Routes, prefix: str, versioned_mount: str) -> None:
        self._services, self._txn, self._routes = services, txn, routes
        self._prefix, self._versioned_mount = prefix, versioned_mount
        self._grants: dict[str, Grant] = {}
        self._profiles: dict[Hashable, _Profile] = {}
        self._patterns: dict[str, _Patterns] = {}
        self._accesses: dict[Hashable, Access] = {}
        self._groups_of: dict[str, frozenset[str]] = {}

    async def add(self, holder: Holder) -> None:
        """Index a holder."""
        if holder.is_choice:
            async for name in paced(holder.policies):
                await self.add(dataclasses.replace(holder, policies=(name,), is_choice=False))
            return
        token, grant = holder.token, _to_grant(holder)
        grant = self._grants.setdefault(grant.id, grant)
        if token is not None and token.identity is not None:
            self._groups_of[grant.id] = frozenset(group.id for group in token.identity.subject.groups)
        acls = await load_rules(self._services, self._txn, holder)
        inside = f"{self._routes.scope.path.removeprefix(holder.scope.path)}{self._prefix}*"
        open_templates = [] if token else [glob for glob in _list_template_globs(acls[0]) if intersect(glob, inside)]
        by_acl = [tuple(one for one in acl.list_patterns() if one[1] or intersect(one[0], inside)) for acl in acls]
        patterns = [one for listed in by_acl for one in listed] + [(glob, False) for glob in open_templates]
        if ROOT_POLICY in holder.policies:
            patterns.append(("*", False))
        if all(is_denial for _, is_denial in patterns):
            return
        limits = token and (token.entry.bound_cidrs, *(ceiling.policies for ceiling in token.ceilings))
        key = holder.scope.path, holder.policies, tuple(by_acl), tuple(len(acl.unfilled) for acl in acls), repr(limits)
        if (profile := self._profiles.get(key)) is None:
            profile = self._profiles[key] = _Profile(frozenset(one for one, _ in patterns), bool(open_templates))
            if holder.scope.path not in self._patterns:
                self._patterns[holder.scope.path] = _Patterns(holder.scope)
            self._patterns[holder.scope.path].add(profile, patterns)
        profile.members.append((holder, grant))

    async def find(self, path: str, restriction: Restriction | None) -> Access:
        """Return who can read an API path of the folder."""
        granting: list[tuple[Sequence[tuple[Holder, Grant]], dict[str, Any]]] = []
        keys: list[Hashable] = []
        for index in self._patterns.values():
            above = self._routes.scope.path.removeprefix(index.scope.path)
            depth = (above + self._versioned_mount).count("/") if self._versioned_mount else 0
            matching, profiles = index.match(above + path, depth)
            access = AccessRequest(path, Operation.READ)
            judge = Judge(self._services, self._txn, index.scope, self._routes, access, restriction)
            async for profile in paced(profiles):
                # A restriction names callers, so the members of a profile can differ.
                for members in [[one] for one in profile.members] if restriction else [profile.members]:
                    if restriction or profile.has_open_templates:
                        verdict = await judge.decide(members[0][0])
                    elif (own := matching & profile.patterns) in profile.verdicts:
                        verdict = profile.verdicts[own]
                    else:
                        verdict = profile.verdicts[own] = await judge.decide(members[0][0])
                    if verdict:
                        granting.append((members, verdict))
                        sources = tuple(source["policy"] for source in verdict["granted_by"])
                        keys.append((profile, members[0][1] if restriction else None, verdict["access"], sources))
        if (found := self._accesses.get(key := frozenset(keys))) is None:
            found = self._accesses[key] = _to_access(granting)
        return found

    def note_read(self, access: Access, reader: Reader, time: str) -> None:
        """Credit a read to each grant that it may have used. In doubt, a grant counts as used."""
        own = self._grants.get(reader.id)
        for grant in (*filter(None, [own]), *(grant for grant, _ in access if self._may_have_used(reader, grant))):
            grant.last_read = max(grant.last_read, time)

    def list_grants(self) -> list[Grant]:
        """Return the grants that have access to a secret that was looked up, or that a read was credited to."""
        return [grant for grant in self._grants.values() if grant.policies or grant.last_read]

    def _may_have_used(self, reader: Reader, grant: Grant) -> bool:
        if grant.kind in ("entity", "token") or grant.policies.isdisjoint(reader.policies):
            return False
        if grant.group_id:
            groups = self._groups_of.get(reader.id)
            return bool(reader.entity_id) if groups is None else grant.group_id in groups
        return not grant.account or reader.may_be_account(grant.account)


def _to_grant(holder: Holder) -> Grant:
    about, namespace, kind = holder.about, holder.scope.path, _KINDS[holder.kind]
    if holder.token is not None and (identity := holder.token.identity) is not None:
        entity_id = identity.subject.id
        return Grant(entity_grant_id(entity_id), "entity", namespace, identity.subject.name, entity_id=entity_id)
    if kind == "token":
        return Grant(token_grant_id(about["display_name"], holder.policies), kind, namespace, about["display_name"])
    name = about["path"] if kind == "role" else about["name"]
    is_account = kind == "role" and (about["type"] == "approle" or "/users/" in name)
    account = about["name"] if is_account else ""
    return Grant(f"{kind}:{namespace}{name}", kind, namespace, name, group_id=about.get("id", ""), account=account)


def _list_template_globs(acl: Acl) -> Iterator[str]:
    """Yield for each templated rule a pattern that matches whatever the rule can."""
    for source in acl.unfilled:
        yield source.rule.pattern.partition("{{")[0].removesuffix("*") + "*"


def _to_access(granting: Sequence[tuple[Sequence[tuple[Holder, Grant]], dict[str, Any]]]) -> Access:
    """Give each grant its best verdict, and note which policies grant."""
    levels: dict[Grant, str] = {}
    for members, verdict in granting:
        for _, grant in members:
            grant.policies.update(source["policy"] for source in verdict["granted_by"])
            if levels.get(grant) != "allowed":
                levels[grant] = verdict["access"]
    return tuple(levels.items())
