"""Finds administrators who would lose the right to write policies, and so could not repair their own."""

from collections.abc import Collection, Iterator, Sequence

from holdfast.client.upgrade.check import Check, Findings, Outage
from holdfast.client.upgrade.survey import Survey
from holdfast.common.migration.stricter.policies import PolicyRule, read_rules
from holdfast.common.policy_denials import is_exception
from holdfast.common.policy_outline import widest_pattern
from holdfast.common.policy_patterns import matches, priority

_ANY_POLICY = "sys/policies/acl/\uffff"
"""The path of a policy that no rule spells out."""

_ACCOUNT_FOLDERS = {
    "auth/cert": ("certs",),
    "auth/github": ("map/teams", "map/users"),
    "auth/kerberos": ("groups",),
    "auth/ldap": ("groups", "users"),
    "auth/okta": ("groups", "users"),
    "auth/radius": ("users",),
    "auth/token": (),
    "auth/userpass": ("users",),
}
"""Where an auth method keeps the objects that have policies, unless that is `role/`."""


def _find_locked_out(survey: Survey) -> Findings:
    """Check the root namespace, whose administrators can repair the policies of all others."""
    rules = [one for one in read_rules(survey, "") if matches(widest_pattern(one.rule.pattern), _ANY_POLICY)]
    names = sorted({one.policy for one in rules})
    alone = {name for name in names if _is_locked_out(rules, {name})}
    for name in sorted(alone):
        yield Outage(f"sys/policies/acl/{name}: it would not allow writing policies")
    others = [name for name in names if name not in alone]
    if not any(_is_locked_out(rules, {one, other}) for one in others for other in others):
        return
    for holder, policies in _list_holders(survey):
        if alone.isdisjoint(policies) and _is_locked_out(rules, {*policies, "default"}):
            together = ", ".join(name for name in others if name in policies)
            yield Outage(f"{holder}: its policies together would not allow writing policies ({together})")


def _is_locked_out(rules: Sequence[PolicyRule], policies: Collection[str]) -> bool:
    """Return whether a token may write policies in the previous release, and not in this one."""
    own = [one.rule for one in rules if one.policy in policies]
    as_written = [rule for rule in own if widest_pattern(rule.pattern) == rule.pattern and "*" not in rule.pattern[:-1]]
    pattern = max((rule.pattern for rule in as_written), key=priority, default="")
    deciding = [rule for rule in as_written if rule.pattern == pattern]
    if any(rule.is_denial for rule in deciding) or not any("update" in rule.capabilities for rule in deciding):
        return False
    denials = (widest_pattern(rule.pattern) for rule in own if rule.is_denial)
    is_overruled = not all(is_exception(pattern, denial) for denial in denials)
    return is_overruled or any(rule.empty_key for rule in deciding)


def _list_holders(survey: Survey) -> Iterator[tuple[str, set[str]]]:
    """Yield the groups, entities, users, roles and tokens of the root namespace, each with all its policies."""
    groups = {group.get("id"): _list_policies(group) for _, group in survey.objects("identity/group/id/")}
    yield from ((f"identity/group/id/{id_}", policies) for id_, policies in groups.items())
    for id_ in survey.scan("identity/entity/id"):
        entity = survey.read(f"identity/entity/id/{id_}")
        inherited = (groups.get(group, ()) for group in entity.get("group_ids") or ())
        yield f"identity/entity/id/{id_}", _list_policies(entity).union(*inherited)
    for mount in survey.mounts():
        if not mount.namespace and mount.type.startswith("auth/"):
            for folder in _ACCOUNT_FOLDERS.get(mount.type, ("role",)):
                yield from ((path, _list_policies(data)) for path, data in survey.objects(f"{mount.path}{folder}/"))
    for token in survey.look_up("auth/token/lookup-accessor", "accessor", survey.scan("auth/token/accessors")):
        if "root" not in (policies := _list_policies(token)):
            yield f"auth/token/accessors: {token['accessor']}", policies


def _list_policies(data: dict[str, object]) -> set[str]:
    lists = (data.get(key) for key in ("policies", "token_policies", "identity_policies"))
    return {name for names in lists if isinstance(names, list) for name in names}


CHECKS = (
    Check(
        "administrators",
        _find_locked_out,
        "A denial or an empty restriction overrules the grant. Correct it, or grant sys/policies/acl/* itself.",
    ),
)
