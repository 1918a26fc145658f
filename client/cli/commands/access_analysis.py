"""Formats the responses of `sys/access-analysis` as text."""

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.client.cli.commands.audit_search import log_table, short_time
from holdfast.client.cli.output.names import with_name

_KINDS = {"policies": "policy", "groups": "group", "entities": "entity", "roles": "role", "tokens": "token"}

_STATUS = {
    "valid": "valid",
    "from_audit_log": "revoked, expired or identified by its hash; the policy names are those of its last audit entry",
    "unknown": "not found in this namespace's token store or audit log",
}

_TRUNCATED = "Not everything is shown: increase -limit, or shorten the period."


def format_path_access(access: Mapping[str, Any]) -> str:
    """Format who can access a path."""
    is_folder = access.get("folder", False)
    rows = [
        [
            singular,
            item["namespace"] + _name(kind, item),
            item["access"],
            _sources(item["granted_by"]),
            "" if item["access"] == "allowed" else item["detail"],
            *([item["rule"]] if is_folder else []),
        ]
        for kind, singular in _KINDS.items()
        for item in access[kind]
    ]
    notes = [
        f"only {len(access[kind])} of {total} {kind} are shown: increase -limit"
        for kind, total in access["totals"].items()
        if total > len(access[kind])
    ]
    headings = ["Kind", "Name", "Access", "Policy:Line", "Condition", *(["Rule"] if is_folder else [])]
    found = log_table(headings, rows) if rows else "Nothing grants access."
    return "\n".join(
        [f"{access['operation']} {access['path']}", "", found, "", *(f"Note: {n}." for n in (*notes, *access["notes"]))]
    )


def format_token_access(report: Mapping[str, Any]) -> str:
    """Format what a token can reach and what it did."""
    policies = [f"{name} ({', '.join(sources)})" for name, sources in report["policy_sources"].items()]
    summary = {
        "Status": _STATUS[report["status"]],
        "Name": with_name(report["display_name"], report.get("readable_name")),
        "Entity": report["entity_id"],
        "Namespace": report["namespace"],
        "Policies": ", ".join(policies),
        "Limited by creators with": "; ".join(", ".join(names) for names in report.get("creator_policies", ())),
        "Mounts": "all: this is a root token" if report["root"] else " ".join(report["mounts"]),
        "Requests": f"{report['requests']} since {short_time(report['start'])}",
    }
    parts = [log_table(["Key", "Value"], [pair for pair in summary.items() if pair[1]])]
    if rules := report["rules"]:
        rows = [
            [
                rule["path"],
                ",".join(rule["capabilities"]) + " (conditional)" * rule["conditional"],
                _sources(rule["from"]),
            ]
            for rule in rules
        ]
        parts.append(log_table(["Rule", "Capabilities", "Policy:Line"], rows))
    if reads := report["reads"]:
        rows = [[read["namespace"] + read["path"], *_usage(read)] for read in reads]
        parts.append(log_table(["Read", "Count", "First", "Last"], rows))
    if activity := report["activity"]:
        rows = [[f"{a['operation']} {a['namespace']}{a['path']}", a["outcome"], *_usage(a)] for a in activity]
        parts.append(log_table(["Other Request", "Outcome", "Count", "First", "Last"], rows))
    if addresses := report["addresses"]:
        rows = [[address["remote_address"], *_usage(address)] for address in addresses]
        parts.append(log_table(["Address", "Count", "First", "Last"], rows))
    return "\n\n".join([*parts, _TRUNCATED] if report["truncated"] else parts)


def format_draft_effect(effect: Mapping[str, Any]) -> str:
    """Format the requests whose decision a draft policy changes."""
    summary = (
        f"Of {effect['requests']} requests since {short_time(effect['start'])}: {effect['newly_denied']} newly denied,"
        f" {effect['newly_allowed']} newly allowed, {effect['unknown']} unknown, {effect['unchanged']} unchanged."
    )
    parts = [summary]
    if changes := effect["changes"]:
        rows = [
            [
                change["change"].replace("_", " "),
                change["count"],
                with_name(change["display_name"], change.get("readable_name")),
                f"{change['operation']} {change['namespace']}{change['path']}",
                f"line {change['line']}: {change['detail']}" if change["line"] else change["detail"],
            ]
            for change in changes
        ]
        parts.append(log_table(["Change", "Count", "Caller", "Request", "Reason"], rows))
    if effect["not_evaluated"]:
        parts.append(f"{effect['not_evaluated']} requests are unknown because there were too many to evaluate.")
    return "\n\n".join([*parts, _TRUNCATED] if effect["truncated"] else parts)


def _name(kind: str, item: Mapping[str, Any]) -> str:
    if kind == "tokens":
        return f"{with_name(item['display_name'], item.get('readable_name'))} (accessor {item['accessor']})"
    return with_name(item["path"] if kind == "roles" else item["name"], item.get("readable_name"))


def _sources(sources: Sequence[Mapping[str, Any]]) -> str:
    return " ".join(
        f"{source['policy']}:{source['line']}" if source["line"] else source["policy"] for source in sources
    )


def _usage(group: Mapping[str, Any]) -> list[object]:
    return [group["count"], short_time(group["first"]), short_time(group["last"])]
