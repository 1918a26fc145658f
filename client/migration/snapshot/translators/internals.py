"""Declares the source's own bookkeeping irrelevant: its keys, nodes, version history and usage counters."""

from collections.abc import Iterable

from holdfast.client.migration.snapshot.scope import Scope, Step

BOOKKEEPING = (
    "core/canary-keyring",
    "core/cluster/",
    "core/leader/",
    "core/master",
    "core/raft/",
    "core/root-key",
    "core/shamir-kek",
    "core/upgrade/",
    "core/versions/",
    "core/wrapping/",
    "pki-certificate-counts/",
    "sys/billing/",
    "sys/counters/",
)


def translate(scope: Scope) -> Iterable[Step]:
    """Ignore the records that describe the source cluster and not its users' data."""
    scope.records.ignore(*BOOKKEEPING)
    return ()
