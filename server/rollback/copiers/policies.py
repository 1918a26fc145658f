"""Carries ACL policies. They also close the paths whose restrictions Vault cannot enforce (`Run.denied`)."""

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from holdfast.common.content_digest import content_digest
from holdfast.core.policy.rules import Capability, Rule, read
from holdfast.core.policy.store import BLOCKING_TEXT
from holdfast.core.vault_mode.preview import find_impacts
from holdfast.core.vault_mode_setting import read_setting
from holdfast.proto.errors import InvalidArgument
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.copiers.patterns import WILDCARD, PatternIndex
from holdfast.server.rollback.copiers.routes import Alternative, find_bypasses, list_alternatives
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.vault import Rejected

FOLDER = "sys/policies/acl/"
MARKER = "holdfast-rollback"
"""The policy without rules in which the target records a rollback."""

BUILT_IN = frozenset({"root", "response-wrapping", "control-group", "default-ceiling", MARKER})

_TEMPLATE = re.compile(r"\{\{.*?\}\}")
_ID_TEMPLATE = re.compile(r"\{\{\s*identity\.(entity\.id|groups\.names\.[^}]*\.id|entity\.aliases\.[^.}]*\.id)\s*\}\}")
_OWN_ENTITY = "identity/entity/id/{{identity.entity.id}}"
"""A rule of the default policy. It leads to the caller's own entity, whatever its ID is."""
_DENY = frozenset({Capability.DENY})
_TARGET_CAPABILITIES = frozenset({"recover", "scan"})
"""The capabilities that have an effect only in Vault or OpenBao."""
_HEADER = "# Rewritten by the rollback from Holdfast: a path is denied where Vault cannot enforce its restriction."


@dataclass(frozen=True)
class _Restrictions:
    """What the policies of a namespace must deny."""

    denied: PatternIndex[str]
    everyone: PatternIndex[Rule]
    """The rules of all policies, including those that only Vault has."""
    alternatives: PatternIndex[Alternative]


async def read_policies(namespace: Area) -> dict[str, tuple[str, Sequence[Rule]]]:
    """Return the text and the rules of each policy in the snapshot, with Vault's identifiers."""
    policies: dict[str, tuple[str, Sequence[Rule]]] = {}
    for name in set(await namespace.list_holdfast(FOLDER[:-1])) - BUILT_IN:
        if ours := await namespace.read_holdfast(FOLDER + name):
            text = _TEMPLATE.sub(lambda match: namespace.run.translate(match[0]), ours["policy"])
            policies[name] = text, read(text)
    return policies


def is_as_imported(namespace: Area, name: str, text: str) -> bool:
    """Return whether a policy has the text that it had in Vault before the cutover."""
    return namespace.imported_detail(FOLDER + name) == content_digest(text.strip())


async def carry_policies(namespace: Area) -> None:
    """Bring the policies of a namespace up to date."""
    policies, denied = await read_policies(namespace), _relative(namespace.run.denied, namespace.path)
    imported, foreign = set(namespace.imported(FOLDER)), dict[str, str]()
    for name in set(await namespace.list_vault(FOLDER[:-1])) - imported - BUILT_IN:
        if name not in policies or namespace.was_left_out(name):
            with namespace.carrying("policy", name):
                foreign[name] = (await namespace.read_vault(FOLDER + name) or {}).get("policy", "")
    kept = {} if denied else await _find_kept(namespace, policies)  # Vault's text could grant a denied path
    in_vault = [*foreign.values(), *kept.values()]
    groups = [*(rules for _, rules in policies.values()), *(_read_foreign(text) or () for text in in_vault)]
    distinct = {(rule.pattern, rule.capabilities, rule.list_filter): rule for rules in groups for rule in rules}
    restrictions = _Restrictions(
        PatternIndex((pattern, pattern) for pattern in denied),
        PatternIndex((rule.pattern, rule) for rule in distinct.values()),
        await list_alternatives(namespace),
    )
    for name in sorted({*policies, *imported, *foreign} - BUILT_IN - kept.keys()):
        with namespace.carrying("policy", name):
            if name not in foreign:
                await _carry_policy(namespace, name, policies.get(name), restrictions)
                continue
            if name in policies:
                namespace.report_left_out("policy", name)
            if denied:
                await _restrict_foreign(namespace, name, foreign[name], restrictions.denied)
    await _report_looser_rules(namespace, policies)


async def _report_looser_rules(namespace: Area, policies: dict[str, tuple[str, Sequence[Rule]]]) -> None:
    """Name the policies that grant more with Vault's rules for lists, unless they did so before."""
    if (await read_setting(namespace.run.snapshot.transaction())).loosens_policies:
        return
    changed = {name for name, (text, _) in policies.items() if not is_as_imported(namespace, name, text)}
    for impact in find_impacts({name: rules for name, (_, rules) in policies.items()}, (), skip_shadowed=True):
        if impact.widens and changed & {impact.policy, impact.with_policy}:
            together = f", together with the policy {impact.with_policy}" if impact.with_policy else ""
            reason = f"Vault's rules for {impact.subject}, unlike OpenBao's, also allow {impact.example}{together}"
            namespace.add(Severity.NOTE, "policy", impact.policy, reason)


async def _find_kept(namespace: Area, policies: dict[str, tuple[str, Sequence[Rule]]]) -> dict[str, str]:
    """Return Vault's text of each policy that only Vault has changed. That of a deleted one is empty."""
    kept = {}
    for name, (text, _) in policies.items():
        if is_as_imported(namespace, name, text):
            with namespace.carrying("policy", name):
                theirs = (await namespace.read_vault(FOLDER + name) or {}).get("policy", "")
                is_own = namespace.run.is_resumed and _HEADER in theirs  # an earlier run had paths to deny
                if theirs.strip() != text.strip() and not is_own and namespace.keeps_vault_value("policy", name):
                    kept[name] = theirs
    return kept


def _read_foreign(text: str) -> Sequence[Rule] | None:
    try:
        return read(text)
    except InvalidArgument:
        return None


async def _restrict_foreign(namespace: Area, name: str, text: str, denied: PatternIndex[str]) -> None:
    """Append denials to a policy that only Vault has. Its text remains, because Vault merges rules for one path."""
    kind, rules = "policy that was not imported", _read_foreign(text)
    if rules is not None:
        added = [rule for rule in restrict(rules, denied) if rule.capabilities == _DENY]
        present = {rule.pattern for rule in rules if rule.capabilities == _DENY}
        if not (added := [rule for rule in added if rule.pattern not in present]):
            return
        if not namespace.was_left_out(name) and not text.lstrip().startswith("{"):
            reason = f"it could grant denied paths, so it now denies {', '.join(rule.pattern for rule in added)}"
            namespace.add(Severity.WITHHELD, kind, name, reason)
            namespace.changed("update", "policy", name)
            await namespace.write(FOLDER + name, {"policy": f"{text}\n\n{render(added)}"})
            return
    reason = "the rollback does not change it, and it may grant paths that other policies now deny: restrict it"
    namespace.confirm(Severity.OPEN, kind, name, reason)


async def _carry_policy(
    namespace: Area, name: str, policy: tuple[str, Sequence[Rule]] | None, restrictions: _Restrictions
) -> None:
    path = FOLDER + name
    current = await namespace.read_vault(path)
    if policy is None:
        if current is not None and _may_overwrite(namespace, name, current):
            namespace.changed("delete", "policy", name)
            await namespace.delete(path)
        return
    text, rules = policy
    restricted = restrict(withhold_filtered_lists(rules, restrictions.everyone), restrictions.denied)
    if not is_as_imported(namespace, name, text):
        _report_limits(namespace, name, text, rules)
        earlier = _read_foreign(current["policy"]) if current and namespace.was_imported(path) else None
        restricted += _deny_bypasses(namespace, name, _find_new_bypasses(rules, earlier or (), restrictions))
    elif not _grants_any(rules, restrictions.denied):
        restricted = list(rules)  # Vault did not enforce its conditions before the cutover either
    if restricted != list(rules):
        text = _rewrite(policy, restricted)
        _report_filters(namespace, name, rules, restricted)
        changed = [old for old, new in zip(rules, restricted, strict=False) if old != new and old.template]
        if patterns := [rule.pattern for rule in changed if rule.conditions is None and rule.list_filter is None]:
            reason = f"a template can resolve to a denied path, so {', '.join(patterns)} is denied for every entity"
            namespace.add(Severity.WITHHELD, "policy", name, reason)
    if current is not None and current["policy"].strip() == text.strip():
        return
    is_unrestricted = current is not None and current["policy"].strip() == policy[0].strip()
    if not (is_unrestricted or _may_overwrite(namespace, name, current)):
        return
    namespace.changed("create" if current is None else "update", "policy", name)
    try:
        await namespace.write(path, {"policy": text})
    except Rejected as error:
        if error.status != 400:
            raise
        await namespace.write(path, {"policy": render(map(_denying, restricted))})
        namespace.add(Severity.WITHHELD, "policy", name, f"{error}, so all its rules deny their paths")


def _grants_any(rules: Sequence[Rule], denied: PatternIndex[str]) -> bool:
    unconditional = [replace(rule, conditions=None) for rule in rules]
    return restrict(unconditional, denied) != unconditional


def _find_new_bypasses(
    rules: Sequence[Rule], earlier: Sequence[Rule], restrictions: _Restrictions
) -> tuple[set[str], set[str]]:
    """Like `find_bypasses`, without those that were open before the cutover. earlier: the policy's rules in Vault."""
    known = {_render_rule(rule) for rule in earlier}
    added = [rule for rule in rules if rule.conditions or rule.list_filter or _render_rule(rule) not in known]
    closed, remaining = find_bypasses(rules, restrictions.everyone, restrictions.alternatives)
    new = {rule.pattern for rule in earlier if rule.capabilities == _DENY}  # an interrupted run may have added these
    new.update(*find_bypasses(added, restrictions.everyone, restrictions.alternatives))
    new.update(*find_bypasses(rules, PatternIndex((rule.pattern, rule) for rule in added), restrictions.alternatives))
    return closed & new, remaining & new


def _rewrite(policy: tuple[str, Sequence[Rule]], restricted: Sequence[Rule]) -> str:
    """Return the text of a restricted policy. If rules are only added, it includes the original text."""
    text, rules = policy
    if list(restricted[: len(rules)]) == list(rules) and not text.lstrip().startswith("{"):
        return _with_header("\n\n".join([text.strip(), *map(_render_rule, restricted[len(rules) :])]))
    return render(restricted)


def _may_overwrite(namespace: Area, name: str, current: Data | None) -> bool:
    """Return whether Vault's policy may be replaced: it is as imported, as initialized, or as a rollback wrote it."""
    text = None if current is None else current["policy"].strip()
    if name == "default" and not namespace.was_imported(FOLDER + name):
        return True
    if text is not None and text == _with_header(text.partition("\n\n")[2]).strip():
        return True
    return namespace.may_overwrite("policy", name, FOLDER + name, text)


def _with_header(body: str) -> str:
    return f"{_HEADER}\n# Checksum: {content_digest(body.strip())[:16]}\n\n{body}\n"


def _deny_bypasses(namespace: Area, name: str, bypasses: tuple[set[str], set[str]]) -> list[Rule]:
    closed, remaining = map(sorted, bypasses)
    if closed:
        reason = f"Vault does not apply a rule to other routes to the same object, so {', '.join(closed)} is denied"
        namespace.add(Severity.WITHHELD, "other routes of policy", name, reason)
    if remaining:
        reason = f"a token that also has a broader rule can bypass its limits at {', '.join(remaining)}"
        namespace.confirm(Severity.OPEN, "other routes of policy", name, reason)
    return [Rule(pattern, _DENY) for pattern in closed]


def _report_limits(namespace: Area, name: str, text: str, rules: Sequence[Rule]) -> None:
    if patterns := [rule.pattern for rule in rules if rule.conditions is not None]:
        reason = f"Vault cannot enforce networks, times, MFA or approvals in a rule, so {', '.join(patterns)} is denied"
        namespace.add(Severity.WITHHELD, "policy", name, reason)
    if text == BLOCKING_TEXT:
        reason = "it denies every request in Holdfast, but other policies can override it in Vault: write it there"
        namespace.add(Severity.FAILED, "policy", name, reason)
    if _ID_TEMPLATE.search(text.replace(_OWN_ENTITY, "")):
        reason = (
            "its paths contain IDs. An entity, alias or group that Vault did not have gets other paths with its new ID"
        )
        namespace.add(Severity.NOTE, "policy", name, reason)


def _report_filters(namespace: Area, name: str, rules: Sequence[Rule], restricted: Sequence[Rule]) -> None:
    for rule, written in zip(rules, restricted, strict=False):
        if rule.list_filter is not None:
            result = "is denied" if written.capabilities == _DENY else 'no longer grants "list"'
            namespace.add(Severity.WITHHELD, "policy", name, f"Vault cannot filter lists, so {rule.pattern} {result}")


def withhold_filtered_lists(rules: Sequence[Rule], everyone: PatternIndex[Rule]) -> list[Rule]:
    """Return rules without list filters that allow none of the filtered lists. everyone: the rules of all policies.

    A filter also applies to the other rules for its pattern. If one of them grants "list", only a denial overrides it.
    """

    def withhold(rule: Rule) -> Rule:
        listing = (other for other in everyone.find(rule.pattern) if Capability.LIST in other.capabilities)
        unfiltered = (other for other in listing if other.list_filter is None)
        if any(_may_merge(rule, other) for other in unfiltered):
            return _denying(rule)
        capabilities = rule.capabilities - {Capability.LIST}
        return replace(rule, capabilities=capabilities, ignored=rule.ignored - {"scan"}, list_filter=None)

    return [rule if rule.list_filter is None else withhold(rule) for rule in rules]


def _may_merge(rule: Rule, other: Rule) -> bool:
    """Return whether two overlapping rules have the same pattern, or can have it once their templates are resolved."""
    if rule.template is None and other.template is None:
        return rule.pattern == other.pattern
    return rule.pattern.endswith("*") == other.pattern.endswith("*") and any(
        one.template is not None and two.pattern.count("/") >= one.pattern.count("/")
        for one, two in ((rule, other), (other, rule))
    )


def _relative(denied: Iterable[str], namespace: str) -> list[str]:
    """Return the denied paths as a policy of a namespace names them."""
    above = ["*" for pattern in denied if pattern.endswith("*") and namespace.startswith(pattern[:-1])]
    return sorted({*above, *(pattern.removeprefix(namespace) for pattern in denied if pattern.startswith(namespace))})


def restrict(rules: Sequence[Rule], denied: PatternIndex[str]) -> list[Rule]:
    """Return rules without conditions that grant nothing on the denied paths, alone or with other such rules.

    The rule whose first wildcard is latest decides. A deny rule therefore overrides those that are less specific, and
    those that may be more specific must deny too.
    """
    result, added = [], set()
    for rule in rules:
        wildcard = WILDCARD.search(rule.pattern)
        literal = rule.pattern[: wildcard.start()] if wildcard else rule.pattern
        is_denied = rule.conditions is not None
        for pattern in denied.find(f"{literal}*" if wildcard else literal) if rule.capabilities != _DENY else ():
            prefix, is_glob = pattern.removesuffix("*"), pattern.endswith("*")
            if rule.pattern == pattern or (is_glob and literal.startswith(prefix)):
                is_denied = True
                added.add(pattern)
            elif wildcard and prefix.startswith(literal):
                is_denied |= is_glob and wildcard[0] == "{{"
                added.add(pattern)
        result.append(_denying(rule) if is_denied else rule)
    return result + [Rule(pattern, _DENY) for pattern in sorted(added - {rule.pattern for rule in result})]


def _denying(rule: Rule) -> Rule:
    return replace(Rule(rule.pattern, _DENY), template=rule.template)


def render(rules: Iterable[Rule]) -> str:
    """Return the text of a policy whose rules have no conditions."""
    return _with_header("\n\n".join(map(_render_rule, rules)))


def _render_rule(rule: Rule) -> str:
    settings: dict[str, Any] = {
        "capabilities": sorted(rule.capabilities | (rule.ignored & _TARGET_CAPABILITIES)),
        "allowed_parameters": rule.allowed,
        "denied_parameters": rule.denied or None,
        "required_parameters": sorted(rule.required) or None,
        "min_wrapping_ttl": rule.min_wrapping_s or None,
        "max_wrapping_ttl": rule.max_wrapping_s or None,
        "subscribe_event_types": sorted(rule.event_types or ()) or None,
    }
    lines = [f"  {name} = {_hcl(value)}" for name, value in settings.items() if value is not None]
    return "\n".join([f"path {_hcl(rule.pattern)} {{", *lines, "}"])


def _hcl(value: Any) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{_hcl(name)} = {_hcl(item)}" for name, item in value.items()) + " }"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_hcl, value))}]"
    return json.dumps(value, ensure_ascii=False)
