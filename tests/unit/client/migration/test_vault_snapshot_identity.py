"""Identity and token records that Vault's API no longer creates, or that only OpenBao's namespaces have."""

import time
from typing import Any

import pytest
from support.inputs.generated_snapshots import translate

from holdfast.benchmarks.vault_snapshot.writer import SnapshotWriter, encode_message
from holdfast.client.migration.snapshot.report import Severity
from holdfast.client.migration.snapshot.scope import Step
from holdfast.client.migration.verification.reported import ReportedObjects
from holdfast.proto.errors import InvalidArgument

ISSUED = 4_000_000_000
"""When the tokens were issued. It is in 2096, so that none expires while the tests run."""


def vault_with(*entities: dict[int, Any]) -> SnapshotWriter:
    """Return a Vault with these entities, and with a userpass user who has a token."""
    vault = SnapshotWriter()
    vault.put("core/mounts", {"entries": [{"path": "identity/", "type": "identity", "uuid": "identity"}]})
    vault.put("core/auth", {"entries": [{"path": "users/", "type": "userpass", "uuid": "users", "accessor": "a"}]})
    vault.put("auth/users/user/ada", {"PasswordHash": "aGFzaA=="})
    items = [encode_message({1: fields[2], 2: encode_message({2: encode_message(fields)})}) for fields in entities]
    vault.put("logical/identity/packer/buckets/0", encode_message({1: "packer/buckets/0", 2: items}))
    put_token(vault, "s.ada", 600, path="auth/users/login/ada", entity_id="ada")
    return vault


def put_token(vault: SnapshotWriter, token_id: str, ttl_s: int, tree: str = "", **fields: Any) -> None:
    record = f"h{token_id.encode().hex():0>64}"
    token = {"id": token_id, "accessor": "x" + token_id[2:], "policies": ["default"], "path": "auth/token/create"}
    token |= {"creation_time": ISSUED, "ttl": ttl_s * 10**9, **fields}
    vault.put(f"{tree}sys/token/id/{record}", token)
    expires = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ISSUED + ttl_s))
    vault.put(f"{tree}sys/expire/id/{token['path']}/{record}", {"expire_time": expires, "auth": {"renewable": True}})


def alias(alias_id: str, name: str, accessor: str = "a") -> bytes:
    return encode_message({1: alias_id, 4: accessor, 7: name})


def sent(steps: list[Step], field: str) -> dict[str, Any]:
    return {item["id"]: item for step in steps if step.batch_field == field for item in step.data[field]}


def test_entities_that_cannot_be_carried_over_exactly_are_disabled() -> None:
    report, steps = translate(
        vault_with(
            {2: "ada", 3: "Ada", 1: [alias("1", "ada"), alias("2", "ada", "b")]},
            {2: "same-name", 3: "ADA"},
            {2: "first", 3: "first", 1: [alias("3", "bob")]},
            {2: "second", 3: "second", 1: [alias("4", "bob")]},
            {2: "two-aliases", 3: "two", 1: [alias("5", "eve"), alias("6", "eva")]},
            {2: "unknown-field", 3: "unknown", 99: 1},
        )
    )
    entities = sent(steps, "entities")
    assert [key for key, entity in entities.items() if not entity["disabled"]] == ["ada", "same-name"]
    assert [len(entities[key]["aliases"]) for key in ("ada", "first", "second", "two-aliases")] == [2, 1, 0, 2]
    assert entities["same-name"]["name"] == "entity_same-name"
    assert len(report.select(Severity.WITHHELD)) == 4
    assert list(sent(steps, "tokens")) == ["s.ada"]


@pytest.mark.parametrize(("second", "ignore_case"), [("bob", True), ("ADA", False)])
def test_aliases_ignore_case_unless_two_differ_only_in_case(second: str, ignore_case: bool) -> None:
    vault = vault_with({2: "ada", 3: "one", 1: [alias("1", "ada")]}, {2: "b", 3: "two", 1: [alias("2", second)]})
    [step] = [step for step in translate(vault)[1] if step.batch_field == "entities"]
    assert step.data["ignore_case"] is ignore_case


@pytest.mark.parametrize(("path", "disabled"), [("identity/entity/name", False), ("secret/reviews", True)])
def test_a_renamed_entity_is_disabled_if_a_policy_depends_on_entity_names(path: str, disabled: bool) -> None:
    vault = vault_with({2: "ada", 3: "sales\tada"}, {2: "bob", 3: "bob"})
    vault.put("sys/policy/p", {"Raw": 'path "%s/{{identity.entity.name}}" { capabilities = ["deny"] }' % path})  # noqa: UP031
    assert [entity["disabled"] for entity in sent(translate(vault)[1], "entities").values()] == [disabled, False]


@pytest.mark.parametrize(("name", "tokens"), [("/sales", ["s.ada"]), ("\tsales", [])])
def test_logins_are_withheld_if_a_policy_names_a_renamed_group(name: str, tokens: list[str]) -> None:
    vault = vault_with({2: "ada", 3: "ada"})
    item = encode_message({1: "g", 2: encode_message({2: encode_message({1: "g", 2: name})})})
    vault.put("logical/identity/packer/group/buckets/0", encode_message({2: [item]}))
    vault.put("sys/policy/p", {"Raw": 'path "secret/{{identity.groups.ids.g.name}}" { capabilities = ["deny"] }'})
    assert list(sent(translate(vault)[1], "tokens")) == tokens


@pytest.mark.parametrize("rejected", ["identity/import/entities", "identity/import/mfa"])
def test_logins_and_their_tokens_are_withheld_if_identity_data_is_rejected(rejected: str) -> None:
    vault = vault_with({2: "ada", 3: "ada"})
    vault.put("sys/login-mfa/enforcement/e", encode_message({1: "all", 3: "method", 5: "userpass", 8: "e"}))
    put_token(vault, "s.plain", 600)

    def check(step: Step) -> None:
        if step.path == rejected:
            raise InvalidArgument("rejected", field="data")

    report, steps = translate(vault, check)
    assert not [step for step in steps if step.kind == "user"]
    assert list(sent(steps, "tokens")) == ["s.plain"]
    assert {"auth method", "identity store", "token"} < {item.kind for item in report.select(Severity.WITHHELD)}


@pytest.mark.parametrize("folder", ["buckets", "group/buckets", "local-aliases/buckets"])
@pytest.mark.parametrize("is_damaged", [False, True])
def test_an_erased_bucket_withholds_logins_but_one_without_items_does_not(folder: str, is_damaged: bool) -> None:
    vault, name = vault_with({2: "ada", 3: "ada"}), f"packer/{folder}/1"
    vault.put(f"logical/identity/{name}", b"" if is_damaged else encode_message({1: name}))
    report, steps = translate(vault)
    assert list(sent(steps, "tokens")) == ([] if is_damaged else ["s.ada"])
    assert ("identity store" in {item.kind for item in report.select(Severity.WITHHELD)}) is is_damaged


def test_a_child_in_another_namespace_cannot_outlive_its_parent() -> None:
    vault = vault_with()
    vault.put("core/namespaces/uuid", {"id": "team01", "uuid": "uuid", "path": "team/"})
    put_token(vault, "s.child.team01", 9000, "namespaces/uuid/", parent="s.ada")
    put_token(vault, "s.lost.team01", 9000, "namespaces/uuid/", parent="s.revoked")
    tokens = sent(translate(vault)[1], "tokens")
    assert list(tokens) == ["s.ada", "s.child.team01"]
    child = tokens["s.child.team01"]
    assert (child["parent"], child["expire_time"], child["explicit_max_ttl"]) == ("s.ada", ISSUED + 600, 600)


def test_tokens_of_a_deleted_user_are_not_imported() -> None:
    vault = vault_with()
    for name in ("ADA", "gone"):
        put_token(vault, f"s.of-{name}", 600, path=f"auth/users/login/{name}", meta={"username": name})
        put_token(vault, f"s.child-{name}", 600, parent=f"s.of-{name}")
    report, steps = translate(vault)
    assert sorted(sent(steps, "tokens")) == ["s.ada", "s.child-ADA", "s.of-ADA"]
    assert [finding.severity for finding in report.findings if "gone" in finding.name] == [Severity.NOTE] * 2
    reported = ReportedObjects(report.select_absences())
    accessors = ("xof-gone", "xchild-gone", "xof-ADA", "xchild-ADA")
    assert [name for name in accessors if reported.explains_absence("token", [name])] == ["xof-gone", "xchild-gone"]
