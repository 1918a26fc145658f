"""Evaluates every policy template for every entity, whether or not it has the policy or a token today.

Vault's rendering is computed here, from the snapshot. The node gets one probe policy for each template, which has only
that rule, below `cubbyhole/`. No other rule and no route's requirements can then decide the rendered path.
"""

import itertools
import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from holdfast.client.migration.accepted import difference_id, make_id
from holdfast.client.migration.replay.dry_run import Decision, Question, decide
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.layout import Namespace, read_version, rejects_slashes_in_templates
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.verification.capabilities import describe_lost_grant, read_attributes
from holdfast.client.migration.verification.stored import read_identities
from holdfast.client.sync import Client
from holdfast.common.hcl import Body, HclError, Value, parse
from holdfast.common.migration.findings import Finding, Severity
from holdfast.common.migration.version_table import WILDCARD_VALUES_REJECTED
from holdfast.common.migration.versions import OPENBAO
from holdfast.common.policy_outline import ALLOW_SLASHES
from holdfast.proto.errors import InvalidArgument

TEMPLATES = "templates"

_PROBE = "cubbyhole/probe/"
_ANY_NAME = "any"
_DIRECTIVE = re.compile(r"\{\{\s*(.*?)\s*\}\}")


class Rule(NamedTuple):
    """A templated rule, as far as it matters for matching."""

    pattern: str
    denies: bool


class Entity(NamedTuple):
    """An enabled entity. attributes: the value of each directive."""

    id: str
    name: str
    attributes: Mapping[str, str]

    @property
    def label(self) -> str:
        """Names the entity in a finding."""
        return f"{self.name} (identity/entity/id/{self.id})"


def check_templates(client: Client, namespaces: Sequence[Namespace], counts: Counter[str]) -> Iterator[Finding]:
    """Yield the rules that would not apply to an entity as they do in Vault. This writes policies to the node."""
    is_strict = any(rejects_slashes_in_templates(namespace.records) for namespace in namespaces)
    versions = [read_version(namespace.records) for namespace in namespaces if not namespace.path]
    rejects_wildcards = any(v.product != OPENBAO and not v.predates(WILDCARD_VALUES_REJECTED) for v in versions)
    for namespace in namespaces:
        if rejects_wildcards:
            yield from _find_added_claims(namespace)
        rules = _read_rules(namespace.records)
        probes = {rule: f"rehearsal-probe-{make_id(repr(rule))}" for rule in rules}
        counts["templates"] += len(rules)
        cases, asked = itertools.tee(_find_cases(client, namespace, probes, counts))
        for (rule, entity, _), decision in zip(cases, decide(client, (case[2] for case in asked)), strict=True):
            if rejects_wildcards and _has_wildcard_value(rule.pattern, entity):
                yield from (_describe_ignored(namespace.path + policy, rule, entity) for policy in rules[rule])
            elif _differs(rule, decision) and not (is_strict and _grants_through_slash(rule, entity)):
                yield from (_describe(namespace, policy, rule, entity, decision) for policy in rules[rule])


def render(pattern: str, attributes: Mapping[str, str]) -> str | None:
    """Return a path that Vault's rendering of a pattern matches, or None if no request can match it."""
    if any(attributes.get(directive) is None for directive in _DIRECTIVE.findall(pattern)):
        return None
    rendered = _DIRECTIVE.sub(lambda directive: attributes[directive[1]], pattern)
    segments = re.sub(r"\*$", _ANY_NAME, rendered).split("/")
    if not {"", ".", ".."}.isdisjoint(segments) or not rendered.isprintable():  # Vault redirects or rejects these
        return None
    return "/".join(_ANY_NAME if segment == "+" else segment for segment in segments)


def _find_cases(
    client: Client, namespace: Namespace, probes: Mapping[Rule, str], counts: Counter[str]
) -> Iterator[tuple[Rule, Entity, Question]]:
    written = set()
    for entity in _read_entities(namespace):
        counts["entities"] += 1
        for rule, name in probes.items():
            pattern = _PROBE + rule.pattern.strip("/")
            if (path := render(pattern, entity.attributes)) is None:
                continue
            if name not in written:
                written.add(name)
                _write_probe(client, f"{namespace.path}sys/import/policy", name, pattern, denies=rule.denies)
            holder: dict[str, Any] = {"policies": [name], "entity_id": entity.id, "identity_policies": ()}
            yield rule, entity, Question("read", path, namespace.path, token_namespace=namespace.path, **holder)


def _write_probe(client: Client, path: str, name: str, pattern: str, *, denies: bool) -> None:
    rules = {"cubbyhole/*": "read", pattern: "deny"} if denies else {pattern: "read"}
    text = json.dumps({"path": {key: {"capabilities": [capability]} for key, capability in rules.items()}})
    with suppress(InvalidArgument):  # the node then stores a deny rule, as it did for the original
        client.logical.write(path, {"name": name, "policy": text})


def _has_wildcard_value(template: str, entity: Entity) -> bool:
    """Return whether a template gets a "+" or "*" from an entity. A directive may name all metadata, or all groups."""
    directives = set(_DIRECTIVE.findall(template))
    for name, value in entity.attributes.items():
        is_group = name == f"identity.groups.names.{value}.name"
        names = {name, name.rpartition(".")[0], *(["identity.entity.groups.names"] if is_group else [])}
        if names & directives and set(value or "") & set("+*"):
            return True
    return False


def _find_added_claims(namespace: Namespace) -> Iterator[Finding]:
    """Yield the roles and scopes whose claims Vault omits for an entity."""
    templates = {
        f"{namespace.path}identity/oidc/{kind}/{name}": str(mount.records.peek_field(folder + name, "template"))
        for mount in namespace.find_mounts("mounts", "identity")
        for kind, folder in (("role", "oidc_tokens/roles/"), ("scope", "oidc_provider/scope/"))
        for name in mount.records.names(folder)
    }
    problem = 'Holdfast adds the template\'s claims, which Vault omits for an entity whose value has "+" or "*"'
    fix = "Check that verifiers treat these values literally, or change them."
    for entity in _read_entities(namespace) if templates else ():
        for path, template in templates.items():
            if _has_wildcard_value(template, entity):
                id_ = make_id(TEMPLATES, path, problem)
                yield Finding(Severity.DIFFERENT, TEMPLATES, path, problem, id_, fix, examples=(entity.label,))


def _grants_through_slash(rule: Rule, entity: Entity) -> bool:
    return not rule.denies and any("/" in entity.attributes[name] for name in _DIRECTIVE.findall(rule.pattern))


def _differs(rule: Rule, decision: Decision) -> bool:
    if decision.cause == "entity":  # the import disabled it or left it out, and reports that
        return False
    return (decision.outcome == "allowed") == rule.denies


def _describe(namespace: Namespace, policy: str, rule: Rule, entity: Entity, decision: Decision) -> Finding:
    subject = f"policy {namespace.path}{policy}"
    if rule.denies:
        problem = f'the rule "{rule.pattern}" denies these entities in Vault, but not in Holdfast'
        id_ = make_id(TEMPLATES, subject, problem)
    else:
        lost = describe_lost_grant(namespace.path + policy, rule.pattern)
        id_, problem = difference_id(lost), lost.reason
    fix = (
        "If they use this policy, change their values for the template, or give them a rule without a template. If a"
        f' value must contain "/", write the policy with {ALLOW_SLASHES}=true after the import.'
        f" Holdfast's reason: {decision.detail or 'the rule does not match'}."
    )
    return Finding(Severity.DIFFERENT, TEMPLATES, subject, problem, id_, fix, 1, (entity.label,))


def _describe_ignored(policy: str, rule: Rule, entity: Entity) -> Finding:
    """Describe a rule that only Holdfast applies. The verification sees the access that it takes away."""
    id_ = difference_id(describe_lost_grant(policy, rule.pattern))
    problem = f'Vault ignores the rule "{rule.pattern}" for an entity whose value has "+" or "*", but Holdfast does not'
    fix = 'If they use this policy, change their values. In Holdfast, a wildcard only restricts, and "a+b" is a name.'
    return Finding(Severity.DIFFERENT, TEMPLATES, f"policy {policy}", problem, id_, fix, examples=(entity.label,))


def _read_rules(records: Records) -> dict[Rule, list[str]]:
    """Return each templated rule with the names of the policies that have it."""
    rules = defaultdict(list)
    for name in records.names("sys/policy/"):
        with suppress(*DECODING_ERRORS, HclError, InvalidArgument):  # the import reports such a policy
            for rule in set(find_rules(records.json(f"sys/policy/{name}")["Raw"])):
                rules[rule].append(name)
    return rules


def find_rules(policy: str) -> Iterator[Rule]:
    """Yield the templated rules of a policy in HCL or JSON."""
    for block in parse(policy).items:
        if block.key != "path":
            continue
        unlabelled = ((item.key, item.value) for body in _bodies(block.value) for item in body.items)
        for pattern, value in [(block.labels[0], block.value)] if block.labels else unlabelled:
            for body in _bodies(value) if "{{" in pattern else ():
                rights = (item.value for item in body.items if item.key in ("capabilities", "policy"))
                yield Rule(pattern, any(word.value == "deny" for right in rights for word in _elements(right)))


def _elements(value: Value) -> list[Value]:
    return value.value if isinstance(value.value, list) else [value]


def _bodies(value: Value) -> list[Body]:
    return [element.value for element in _elements(value) if isinstance(element.value, Body)]


def _read_entities(namespace: Namespace) -> Iterator[Entity]:
    for mount in namespace.find_mounts("mounts", "identity"):
        entities, groups = read_identities(mount)
        for entity_id, entity in entities.items():
            if not entity["disabled"]:
                own = ({**groups[key], "id": key} for key in entity["group_ids"] or () if key in groups)
                facts = {**entity, "id": entity_id, "aliases": entity["aliases"].values()}
                yield Entity(entity_id, entity["name"], read_attributes(facts, own))
