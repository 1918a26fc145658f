"""The commands that reject `-output-curl-string` and `-output-policy` before they do anything.

A command that neither sends a request nor changes anything, such as `version`, is not listed: it ignores both flags.
"""

import click

_LOCAL = (
    "agent",
    "agent generate-config",
    "azure-vault apply",
    "context clear",
    "context delete",
    "context list",
    "context logout",
    "context set",
    "context show",
    "context use",
    "events subscribe",
    "kv check",
    "kv diff",
    "kv export",
    "kv import",
    "kv promote",
    "migrate aws",
    "migrate azure",
    "migrate preflight",
    "migrate rehearse",
    "migrate replay",
    "migrate rollback",
    "migrate vault",
    "migrate vault-snapshot",
    "migrate verify",
    "monitor",
    "operator drill",
    "operator raft recover apply",
    "operator raft recover inspect",
    "operator raft recover plan",
    "operator upgrade-check",
    "person remove",
    "person restore",
    "person status",
    "policy fmt",
    "proxy",
    "report",
    "request approve",
    "request complete",
    "request list",
    "request show",
    "run",
    "scan",
    "server",
    "ssh",
)
"""Commands that work on this machine or with another system, or that send many requests."""

_LOCAL_WITH_FLAG = {
    "kv delete": "--recursive",
    "kv destroy": "--recursive",
    "kv undelete": "--recursive",
    "operator diagnose": "--config",
    "operator raft join": "--join-token",
    "operator raft snapshot restore": "--dry-run",
    "operator unseal-keys": "--snapshot",
}

_WITHOUT_POLICY = (
    "kv copy",
    "kv move",
    "kv restore",
    "migrate activate",
    "migrate deactivate",
    "migrate revoke-leases",
    "network-rule break-glass",
    "operator capacity",
    "operator raft join-token list",
    "operator raft join-token revoke",
    "operator replication disable",
    "operator replication promote",
    "operator vault-mode disable",
    "operator vault-mode enable",
    "path-help",
    "transit import",
    "transit import-version",
)
"""Commands that can need more than the rule of their first request: further rules, or a special token."""

_WITHOUT_POLICY_UNLESS_FLAG = {
    "audit verify": "--offline",
    "operator raft snapshot repair": "--dry-run",
}

_FLAGS_WITHOUT_POLICY = ("--dr-operation-token", "--production")


def find_obstacle(context: click.Context, *, as_policy: bool) -> str:
    """Return why a command's request cannot be printed instead of running the command, or "" if it can."""
    name = context.command_path.partition(" ")[2]
    flags = {flag for option in context.command.params if context.params.get(option.name or "") for flag in option.opts}
    if name in _LOCAL or _LOCAL_WITH_FLAG.get(name) in flags:
        return "this command is not a single API request, so it does not support -output-curl-string or -output-policy"
    if as_policy and _needs_more_than_first_rule(name, flags):
        return "this command can need several rules or a special token, so it does not support -output-policy"
    return ""


def _needs_more_than_first_rule(name: str, flags: set[str]) -> bool:
    if name in _WITHOUT_POLICY_UNLESS_FLAG:
        return _WITHOUT_POLICY_UNLESS_FLAG[name] not in flags
    return name in _WITHOUT_POLICY or not flags.isdisjoint(_FLAGS_WITHOUT_POLICY)
