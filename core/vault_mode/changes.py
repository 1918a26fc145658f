"""Everything that Vault mode changes. The preview shows this list, and the reference page is generated from it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Change(NamedTuple):
    """A behaviour that depends on Vault mode. off, on: one sentence each."""

    subject: str
    off: str
    on: str


CHANGES: Sequence[Change] = (
    Change(
        "sudo",
        "Snapshots, Raft status, `sys/key-status`, `auth/token/create-orphan` and some other paths need `sudo`.",
        "A path needs `sudo` only if it does in Vault, which adds the entries of the plug-in catalog.",
    ),
    Change(
        "create and update",
        "A new policy or mount needs `create`, and a new database role or OIDC client needs `update`.",
        "Each path needs the same as in Vault, which is the reverse for these.",
    ),
    Change(
        "lists",
        "The most specific rule decides the list of `a/b/`, so `a/b/*` overrides `a/*`.",
        "A wildcard rule that matches `a/b` decides, so `a/*` overrides `a/b/*`, even if that is a `deny`.",
    ),
    Change(
        "templates",
        "A policy rule grants nothing if its template's value contains `/`.",
        "The value may contain `/`, but it still cannot add a wildcard.",
    ),
    Change(
        "token renewal",
        "It fails if the role's policies have changed, and applies the role's new CIDRs and explicit maximum TTL.",
        "The token keeps all three; for AppRole, JWT, OIDC, Kubernetes, AWS and Azure, other policies do not stop it.",
    ),
    Change(
        "KV mounts",
        "A mount that was enabled as `kv` without a version has the option `version=1`.",
        "It has no such option.",
    ),
)
