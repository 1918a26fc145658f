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
    "auth.approle.records:Role.account_id": "records._with_identity compares the level",
    "auth.aws.role:Role.account_id": "records._with_identity compares the level",
    "auth.azure.engine:Role.account_id": "records._with_identity compares the level",
    "auth.cert.bindings:Role.account_id": "records._with_identity compares the level",
    "auth.common.jwt_claims:Role.account_id": "records._with_identity compares the level",
    "auth.common.roles:AnyRole.account_id": "records._with_identity compares the level",
    "auth.gcp.engine:Role.account_id": "records._with_identity compares the level",
    "auth.kubernetes:Role.account_id": "records._with_identity compares the level",
    "auth.userpass:_User.account_id": "records._with_identity compares the level",
    "engines.kv.secret:Secret.overrides_max_versions": "records.with_own_limit compares the level",
    "auth.cert.revocation:CrlMetadata.has_explicit_fail_open": "`_check_one` ignores it below the level",
    "core.identity.records:Entity.alias_generations": "only copied from `Group.alias_generation`",
    "core.identity.records:Entity.lapsed_groups": "`with_reported_groups` checks the level",
    "core.identity.records:Group.alias_generation": "`with_alias` checks the level",
    "core.identity_templates:EntityPolicies.restrictions": "only in a batch token, which no node rewrites",
    "core.identity_templates:Subject.lapsed_groups": "only in a batch token, which no node rewrites",
    "engines.pki.records:CrlSettings.has_unlimited_staleness": "lifts a limit that `find_limit_s` sets only then",
    "engines.pki.role:Role.allows_loopback_ips": "_save_role compares the level",
    "engines.pki.revocation.freshness:Heartbeat.has_default_limit": "`find_limit_s` checks the level",
    "core.identity.deleted_entities:DeletedEntity": "delete_entity compares the level",
    "core.identity.records:Entity.removed": "set only with a RemovedPerson",
    "core.identity.mfa.factors:Factor.unconfirmed": "logins._enrol compares the level",
    "core.identity.removed_people:RemovedLogin": "only in a RemovedPerson",
    "core.identity.removed_people:RemovedPerson": "RemovalEngine._start and RemovalJob.turn compare the level",
    "core.identity.return_attempts:ReturnAttempt": "needs a RemovedPerson",
    "core.leases.entries:LeaseEntry.creators": "copied from a batch token, which has them only from level 9",
    "core.notifications.messages:AttentionItem.kind": "`entity` needs a ReturnAttempt",
    "core.notifications.messages:AttentionItem.reason": "so does `removed`",
    "core.notifications.messages:AttentionItem.remaining_reason": "the same",
    "core.plugin.attention:Subject.kind": "as in AttentionItem",
    "core.policy.approval_secrets:SecretState": "only in PendingRequest.secret",
    "core.policy.approvals:Denial": "only in PendingRequest.denial",
    "core.policy.approvals:PendingRequest.denial": "approval_routes._deny compares the level",
    "core.policy.approvals:PendingRequest.precondition": "defer compares the level",
    "core.policy.approvals:PendingRequest.reason": "approval_routes._explain compares the level",
    "core.policy.approvals:PendingRequest.secret": "defer compares the level",
    "core.request:Precondition": "only in PendingRequest.precondition",
    "core.removal.records:Removal.is_recorded": "true only from level 9",
    "core.removal.records:Removal.kept": "RemovalEngine._start requires the level",
    "core.tokens.batch_creators:BatchCreator": "record_creators compares the level",
    "core.tokens.batch_creators:BatchRevocation": "written only for a Removal that is_recorded",
    "core.identity.records:Alias.account_id": "only an account from level 9 has an ID",
    "core.identity.records:Alias.former_entities": "only an account from level 9 takes over an alias",
    "core.identity.records:Alias.provider_account": "retire_reused_name compares the level",
    "core.identity.records:Alias.is_linked": "aliases._write compares the level, and a login needs an account ID",
    "core.leases.entries:LeaseEntry.user": "postprocess.register compares the level",
    "core.tokens.users:User": "only in LeaseEntry.user",
    "core.plugin.requester:Requester.ceilings": "copied from a token",
    "core.plugin.requester:Requester.login_alias": "copied from a token",
    "core.mounts.table:Mount.vacated_paths": "sys/mounts.py compares the level",
    "core.mounts.table:Mount.was_unversioned": "sys/mounts.py compares the level",
    "core.tokens.batch:_FullPayload": "encoded only for a token with one of the optional fields",
    "core.tokens.batch:_OptionalFields": "each is a gated field of TokenEntry",
    "core.token_origins:Ceiling": "only in TokenEntry.ceilings",
    "core.token_origins:LoginAlias": "only in TokenEntry.login_alias and in a Ceiling",
    "core.tokens.entries:TokenEntry.ceilings": "ceilings.inherit_ceilings compares the level",
    "core.tokens.entries:TokenEntry.login_alias": "token_issue.issue compares the level",
    "core.vault_mode_setting:Setting.omits_unset": "only the default differs, and the field is always stored",
}
"""The new or changed fields and types that wait for the next feature level, each with what enforces that."""

SEPARATE: dict[str, str] = {
    "core.audit_search.lost_logs:Loss": "only in LostLogs",
    "core.audit_search.lost_logs:LostLogs": "local/lost-logs, which only adds gaps to a search",
    "core.audit_search.lost_logs:Serving": "only in LostLogs",
    "core.plugin.internal.provider_accounts:ProviderAccount": "ids/ of a mount, which the release does not read",
    "core.plugin.internal.provider_accounts:ReportedAccount": "text under a new key of a token's `renewal_data`",
    "core.leases.remnants:Remnant": "local/removal-state/remnants/, which only adds to a status",
    "core.removal.records:Created": "below removal-state/; it only adds to the status of the run that it names",
    "core.removal.records:Remainder": "only in Created",
}
"""The new types that are stored at any level, each with its path and the reason why the release can ignore it."""

NOT_STORED: set[str] = {
    "auth.common.ldap_search:Person",
    "core.tokens.users:_UserRecord",
    "cluster.raft.consensus:PeerProgress",
    "cluster.raft.messages:AppendReply",
    "cluster.raft.messages:FitnessReport",
    "cluster.snapshot.restore:Restored",
    "core.audit.entries:AuditEntry",
    "core.audit.entries:VaultFields",
    "core.audit_search.lines:Limit",
    "core.audit_search.lines:_Auth",
    "core.audit_search.lines:_Request",
    "core.audit_search.lines:_WrapInfo",
    "core.audit_search.messages:Filter",
    "core.audit_search.messages:Readings",
    "core.audit_search.messages:Result",
    "core.audit_search.messages:SecretReads",
    "core.mounts.purge_protection:_Protection",
    "core.pipeline.response_codec:_EncodedResponse",
    "core.removal.unrecallable:_Limits",
    "core.request:Request",
    "server.audit.search:_Search",
    "server.clock.sync:_Leader",
    "server.clock.sync:_Query",
    "server.clock.sync:_Reading",
    "server.config:NodeConfig",
    "server.members.forwarding:_ForwardedRequest",
}
"""The new or changed types that are only messages, settings or values in memory."""

MOVED: dict[str, str] = {
    "cluster.seal.providers.credentials:BaseCredentials": "cluster.seal.providers.credentials:_Entry",
}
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
    comparison = RecordComparison(LAST_RELEASE, {kind: [record]}, {name_of(kind): "core.policy.store:_Stored"})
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
