"""What a command line can do to a cluster, which decides whether a doubtful value may stop it.

A command that is not listed counts as changing something.
"""

import enum
import re
from collections.abc import Mapping
from typing import Any


class Consequence(enum.Enum):
    """The most that a command line does."""

    LOCAL = enum.auto()
    """It works without the cluster that the settings name."""
    READS = enum.auto()
    REVOKES = enum.auto()
    """It revokes or seals, which must not fail in an emergency."""
    AUTHENTICATES = enum.auto()
    """It logs in or renews, which a revocation or a running application may need."""
    MIGRATES = enum.auto()
    CHANGES = enum.auto()


COMMANDS: Mapping[Consequence, Mapping[str, str]] = {
    Consequence.LOCAL: {
        "": "completion scan server version",
        "azure-vault": "policy",
        "context": "clear delete list logout set show use",
        "migrate": "rehearse",
        "operator": "drill",
        "operator raft recover": "apply inspect plan",
        "operator raft snapshot": "inspect",
        "policy": "fmt",
    },
    Consequence.READS: {
        "": "agent list monitor path-help proxy read report run status",
        "agent": "generate-config",
        "audit": "hash list search verify",
        "auth": "help list",
        "azure-vault": "show",
        "events": "subscribe",
        "kv": "check diff export get list search",
        "kv metadata": "get",
        "lease": "lookup",
        "migrate": "preflight replay verify",
        "namespace": "list lookup",
        "network-rule": "list read report",
        "notification": "destinations list read",
        "request": "list show",
        "operator": "attention capacity diagnose key-status members unseal-keys upgrade-check",
        "operator drill-state": "status",
        "operator feature-level": "status",
        "operator inconsistency": "list",
        "operator pki": "show",
        "operator purge-hold": "status",
        "operator raft": "list-peers replica",
        "operator raft autopilot": "get-config state",
        "operator raft join-token": "list",
        "operator raft snapshot": "list save",
        "operator raft snapshot safety-copy": "list",
        "operator replication": "status",
        "operator replication unsent": "list read",
        "operator seal-provider": "list test",
        "operator vault-mode": "status",
        "person": "status",
        "plugin": "info list",
        "policy": "list read simulate validate who-can why-denied",
        "print": "token",
        "secrets": "list",
        "token": "analyze capabilities lookup",
    },
    Consequence.REVOKES: {
        "lease": "revoke",
        "migrate": "revoke-leases",
        "operator": "seal",
        "operator raft join-token": "revoke",
        "operator replication": "revoke-secondary",
        "token": "revoke",
    },
    Consequence.AUTHENTICATES: {"": "auth login", "lease": "renew", "token": "renew"},
}
"""The subcommands of each group."""

_READING_SWITCHES = ("preview", "dry_run", "status")

_APPROLE_DESTROY = r"auth/.+/secret-id(-accessor)?/destroy"
_REVOKING_PATHS = {
    "write": r"(.+/)?(sys/seal|(sys|sys/leases|auth/token)/revoke[a-z-]*(/.*)?|revoke(-with-key|-secondary)?"
    rf"|{_APPROLE_DESTROY})",
    "delete": rf"(.+/)?{_APPROLE_DESTROY}",
}
"""The paths at which a generic command revokes or seals."""

_AUTHENTICATING_PATH = r"(.+/)?(auth/.+/login(/[^/]+)?|sys/mfa/validate|(sys|sys/leases|auth/token)/renew[a-z-]*(/.*)?)"
"""The paths at which `write` logs in or renews."""


def find_consequence(command: str, parameters: Mapping[str, Any]) -> Consequence:
    """Return what a command, such as "kv get", does with these values of its flags and arguments."""
    group, _, name = command.rpartition(" ")
    for consequence, groups in COMMANDS.items():
        if name in groups.get(group, "").split():
            return consequence
    if any(parameters.get(switch) is True for switch in _READING_SWITCHES):
        return Consequence.READS
    if command in _REVOKING_PATHS:
        path = re.sub("/+", "/", parameters["path"]).strip("/")
        if re.fullmatch(_REVOKING_PATHS[command], path):
            return Consequence.REVOKES
        if command == "write" and re.fullmatch(_AUTHENTICATING_PATH, path):
            return Consequence.AUTHENTICATES
    if parameters.get("revoke") is True:
        return Consequence.REVOKES
    return Consequence.MIGRATES if group == "migrate" else Consequence.CHANGES
