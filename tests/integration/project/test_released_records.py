"""A record that is written at the last release's feature level survives that release's decoder and encoder.

`tests/released/README.md` has the rules for the tables below.
"""

from typing import Any

import msgspec
import pytest
from support.released import LAST_RELEASE, SUPPORTED_LEVELS
from support.released.record_codec import describe, name_of
from support.released.record_comparison import UNKNOWN_TYPE, RecordComparison
from support.released.record_samples import Records, collect_records
from support.released.record_types import find_record_types
from support.virtual.races.run import AREAS
from support.virtual.races.world import Place

from holdfast.storage.feature_level import FeatureLevel

pytestmark = pytest.mark.slow

GATED: dict[str, str] = {
    "auth.approle.records:SecretId.creators": "`creators_of` returns them only at the level",
    "auth.gcp.configuration:Config.without_scheme": "an endpoint without a scheme requires the level",
    "auth.approle.records:Role.account_created": "`Records` sets it only at the level",
    "auth.aws.role:Role.account_created": "`Records` sets it only at the level",
    "auth.azure.engine:Role.account_created": "`Records` sets it only at the level",
    "auth.cert.bindings:Role.account_created": "`Records` sets it only at the level",
    "auth.common.jwt_claims:Role.account_created": "`Records` sets it only at the level",
    "auth.common.roles:AnyRole.account_created": "`Records` sets it only at the level",
    "auth.gcp.engine:Role.account_created": "`Records` sets it only at the level",
    "auth.kubernetes:Role.account_created": "`Records` sets it only at the level",
    "auth.userpass:_User.account_created": "`Records` sets it only at the level",
    "cluster.replication.records:Secondary.former_id": "`drop_duplicates` sets it only at the level",
    "core.identity.records:Alias.assigned": "`entity_of_login` and the alias's write set it only at the level",
    "core.notifications.owner_records:OwnerLogin.account_created": "`OwnerLogins` sets it only at the level",
    "core.notifications.owner_records:OwnerLogin.alias_assigned": "`OwnerLogins` sets it only at the level",
    "core.notifications.owner_records:OwnerLogin.is_deleted": "`OwnerLogins` reports its loss only at the level",
    "core.identity.records:Alias.claimed_name": "`entity_of_login` sets it only at the level",
    "core.identity.records:Entity.settings_revision": "`Directory` sets it only at the level",
    "core.identity.records:Group.settings_revision": "`Directory` sets it only at the level",
    "core.leases.entries:LeaseEntry.entity_id": "`register` sets it only at the level",
    "core.mounts.table:MountConfig.granted_managed_keys": "a grant needs a registration, which requires the level",
    "core.plugin.helpers.crypto.managed_keys:Registration": "`sys/managed-keys/pkcs11` requires the level",
    "core.plugin.helpers.crypto.managed_keys:ManagedKey": "`resolve` requires the level",
    "core.plugin.internal.accounts:Deletion": "`Entries` stores it only at the level",
    "core.mounts.table:_Table.writes": "`note_write` returns them only at the level",
    "core.namespaces.table:_Table.writes": "`note_write` returns them only at the level",
    "core.notifications.messages:AttentionItem.name": "`Survey` sets it only at the level",
    "core.notifications.messages:AttentionItem.remaining_reason": "`Survey` sets it only at the level",
    "core.notifications.messages:AttentionItem.reminder_days": "`Survey` sets it only at the level",
    "core.notifications.records:Destinations.proxied_hosts": "`proxied_hosts` requires the level",
    "core.notifications.records:Progress.has_failed_message": "`Outbox` sets it only at the level",
    "core.notifications.records:Progress.warnings": "`Outbox.set_warnings` sets them only at the level",
    "core.notifications.records:Subscription.authorization": "`authorization` requires the level",
    "core.notifications.records:Subscription.is_gone": "`Senders` pauses on 410 only at the level",
    "core.notifications.records:Subscription.skip_after": "`skip` requires the level",
    "core.notifications.records:Subscription.updated": "the engine sets it only at the level",
    "core.response_codec:_EncodedResponse.doubt": "never stored: it is set after the commit, for a worker",
    "core.recent_changes:TableWrite": "`note_write` returns them only at the level",
    "core.request:Login.claimed_name": "never stored: a login that awaits MFA is stored without it",
    "core.strict_requests.state:_Setting": "`sys/config/strict-requests` requires the level",
    "core.tokens.entries:TokenEntry.creators": "`creators_of` returns them only at the level",
    "engines.pki.records:Key.managed": "`managed_keys.resolve` requires the level",
    "engines.pki.revocation.crl_copies:CrlCopy": "only an issuer with a managed key has one",
    "engines.pki.revocation.crl_copies:CrlStatus": "only an issuer with a managed key has one",
    "engines.ssh.authorities:Authority.managed": "`managed_keys.resolve` requires the level",
}
"""The new or changed fields and types that wait for the next feature level, each with what enforces that."""

SEPARATE: dict[str, str] = {
    "cluster.raft.journal:OutdatedRecord": "the journal's key 'o': the release cannot tell that a node is outdated",
    "cluster.raft.membership:Mark": "the journal's keys 'p' and 'k': they count only while they match the log",
    "cluster.raft.membership_report:MembershipReport": "in messages, and inside an `OutdatedRecord`",
    "core.recovery.restore.undone:UndoneChange": "local/restore/undone-*/: the release lists no such folder",
    "core.removal.records:Progress": "local/removal-state/: it only says how far the leader has come",
    "core.removal.records:Removal": (
        "shared/core/person-removal/: the release enforces the disabled entity, and the job reads that entity again"
    ),
    "engines.kv.rotation.after_restore:RotationWithValues": (
        "inside a finding at local/restore/password/, which the release reads as a `Rotation` and lists as manual"
    ),
}
"""The new types that are stored at any level, each with its path and the reason why the release can ignore it."""

NOT_STORED: set[str] = {
    "cluster.hsm.messages:FoundKey",
    "cluster.hsm.messages:HsmRequest",
    "cluster.hsm.messages:HsmResponse",
    "core.plugin.internal.needs:ManagedHsmKey",
    "cluster.replication.reachability:CallBack",
    "cluster.replication.reachability:CalledBack",
    "cluster.replication.reachability:Moved",
    "cluster.replication.wire:Compare",
    "cluster.replication.wire:Compared",
    "cluster.replication.wire:Peers",
    "cluster.replication.wire:Propose",
    "cluster.replication.wire:Pull",
    "cluster.replication.wire:Pulled",
    "cluster.replication.wire:Read",
    "cluster.replication.wire:Report",
    "cluster.replication.wire:SecondaryRequest",
    "cluster.raft.consensus:ConsensusStatus",
    "cluster.raft.messages:Append",
    "cluster.raft.messages:Greeting",
    "cluster.raft.messages:ReadIndexReply",
    "cluster.raft.messages:Recovery",
    "cluster.snapshot.restore:Head",
    "cluster.snapshot.restore:Restored",
    "server.service.checks:FailedCheck",
    "core.pipeline.submission:Submission",
    "core.request:Request",
    "engines.pki.x509_builder:SigningCa",
    "core.watch.event_source:Gap",
    "server.config:NodeConfig",
    "server.members.forwarding:_ForwardedRequest",
    "server.members.nearer_leader:Delay",
    "server.members.nearer_leader:_Measured",
}
"""The new or changed types that are only messages, settings or values in memory."""

MOVED: dict[str, str] = {}
"""The release's name for each type that was renamed, or whose move `find_moved_classes` cannot follow."""


def type_of(name: str) -> str:
    """Return the type in the name of a type or of a field."""
    module, _, attribute = name.partition(":")
    return f"{module}:{attribute.partition('.')[0]}"


@pytest.fixture(scope="module")
def records() -> Records:
    cases = [*((area, Place.LEADER) for area in AREAS), ("leases", Place.SECONDARY)]
    return collect_records(FeatureLevel(SUPPORTED_LEVELS[LAST_RELEASE]), cases)


def test_records_survive_a_rewrite_by_the_last_release(records: Records) -> None:
    damage = RecordComparison(LAST_RELEASE, records, MOVED).find_damaged_records()
    assert {name: problem for name, problem in damage.items() if name not in SEPARATE} == {}


def test_samples_store_enough_kinds_of_record(records: Records) -> None:
    assert len(records) >= 140
    assert sum(len(own) for own in records.values()) >= 1200


def test_comparison_of_types_omits_no_type_that_the_samples_store(records: Records) -> None:
    assert records.keys() <= find_record_types()
    stored = {type_of(field.name) for kind in records for field in describe(kind).values()}
    assert stored & NOT_STORED == set()


def test_each_changed_type_is_declared() -> None:
    changes = RecordComparison(LAST_RELEASE, {kind: [] for kind in find_record_types()}, MOVED).find_changed_types()
    stored = {name: change for name, change in changes.items() if type_of(name) not in NOT_STORED}
    undeclared = {name: change for name, change in stored.items() if name not in GATED | SEPARATE}
    assert undeclared == {}, "see 'Stored records' in tests/released/README.md"
    assert GATED.keys() <= stored.keys(), "remove the entries that the last release has"
    assert {type_of(name) for name in changes} >= NOT_STORED, "remove the entries that the last release has"
    assert all(stored.get(name) == UNKNOWN_TYPE for name in SEPARATE), "only a new type can be separate"


def compare_policy_record(*fields: tuple[Any, ...], **values: Any) -> tuple[list[str], list[str]]:
    """Compare another definition of a policy's record. Return the changed and the damaged names."""
    kind = msgspec.defstruct("Policy", [("format", int), *fields], module="changed")
    record = msgspec.msgpack.encode(kind(**{"format": 1, **values}))
    comparison = RecordComparison("0.6.0", {kind: [record]}, {name_of(kind): "core.policy.store:_Stored"})
    return list(comparison.find_changed_types()), list(comparison.find_damaged_records())


@pytest.mark.exhaustive
def test_checks_find_each_kind_of_change() -> None:
    text = ("text", str)
    owner = ("owner", str, "")
    assert compare_policy_record(text, text="a") == ([], [])
    assert compare_policy_record(text, owner, text="a") == (["changed:Policy.owner"], [])
    assert compare_policy_record(text, owner, text="a", owner="b")[1] == ["changed:Policy.owner"]
    assert compare_policy_record(text, ("owner", str), text="a", owner="b")[1] == ["changed:Policy"]
    assert compare_policy_record(("text", str, "a")) == (["changed:Policy.text"], [])
    assert compare_policy_record(("text", int), text=1) == (["changed:Policy.text"], ["changed:Policy"])
    assert compare_policy_record() == (["core.policy.store:_Stored.text"], ["changed:Policy"])
    assert compare_policy_record(text, text="a", format=2) == ([], ["changed:Policy"])


@pytest.mark.exhaustive
def test_checks_find_that_0_5_0_drops_the_format_of_a_certificate_version() -> None:
    """Since 0.6.0, that field is stored at level 4 too. A lease's `explicit` waits for level 5."""
    ungated = "engines.pki.managed.model:Version.content_type"
    gated = "core.leases.entries:LeaseEntry.explicit"
    cases = [("pki", Place.LEADER), ("leases", Place.LEADER)]
    for level, expected in ((FeatureLevel.V0_5, {ungated}), (FeatureLevel.V0_6, {ungated, gated})):
        comparison = RecordComparison("0.5.0", collect_records(level, cases), {})
        assert comparison.find_changed_types().keys() >= {ungated, gated}
        assert comparison.find_damaged_records().keys() & {ungated, gated} == expected
