"""The stored restrictions that restrict nothing. They stay as they are, but a write rejects them."""

from collections.abc import Sequence

import yaml

from holdfast.client.upgrade.check import Check, Findings
from holdfast.client.upgrade.survey import Survey
from holdfast.common.kubernetes_rules import RULE_FIELDS
from holdfast.common.policy_denials import trim_pattern
from holdfast.common.yaml_loader import load_yaml

_POLICY_LISTS = {
    "auth/token/roles/": ("disallowed_policies", "disallowed_policies_glob"),
    "identity/group/name/": ("policies",),
}
"""The lists whose loss widens access: a group's policy may be a denial, and its members keep their other policies."""


def _find_network_rules(survey: Survey) -> Findings:
    for namespace in survey.namespaces():
        for name, rule in survey.read(f"{namespace}sys/network-rules").get("rules", {}).items():
            path = rule["path"]
            if "+" in path.split("/") or trim_pattern(path) != path:
                yield f"{namespace}sys/network-rules/rule/{name}: its path is {path!r}"


def _find_kubernetes_rules(survey: Survey) -> Findings:
    known = {name.lower() for name in RULE_FIELDS}
    for mount in survey.mounts("kubernetes"):
        for path, role in survey.objects(f"{mount.path}roles/"):
            try:
                document = load_yaml(role.get("generated_role_rules") or "rules: []")
            except yaml.YAMLError:
                survey.gaps.append(f"{path}: generated_role_rules is not valid YAML")
                continue
            names = {str(name) for rule in document["rules"] for name in rule}
            if unknown := sorted(name for name in names if name.lower() not in known):
                yield f"{path}: Kubernetes ignores {', '.join(unknown)}"


def _find_bracketed_lists(survey: Survey) -> Findings:
    for namespace in survey.namespaces():
        for folder, parameters in _POLICY_LISTS.items():
            for path, data in survey.objects(namespace + folder):
                yield from (
                    f"{path}: {name} has brackets" for name in parameters if _has_brackets(data.get(name) or ())
                )


def _has_brackets(entries: Sequence[str]) -> bool:
    """The text of a JSON list was split at its commas, and its entries may have been sorted."""
    return any(entry.startswith("[") for entry in entries) and any(entry.endswith("]") for entry in entries)


def _find_all(survey: Survey) -> Findings:
    yield from _find_network_rules(survey)
    yield from _find_kubernetes_rules(survey)
    yield from _find_bracketed_lists(survey)


CHECKS = (
    Check(
        "restrictions without effect",
        _find_all,
        "These restrict less than they appear to, before and after the upgrade, and cannot be written again. Correct"
        " them, also in the scripts and Terraform files that write them.",
    ),
)
