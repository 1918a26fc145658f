"""`holdfast migrate verify` where Vault and Holdfast describe the same data in different ways."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.client.migration.verification.capabilities import read_capabilities
from holdfast.client.migration.verification.comparison import Comparison, Recorder
from holdfast.client.migration.verification.grants import compare_grants
from holdfast.client.migration.verification.mounts import compare_mount
from holdfast.client.migration.verification.reported import ReportedObjects
from holdfast.proto.errors import FailedPrecondition


class Responses:
    """A store with a fixed response or error for each path."""

    def __init__(self, responses: Mapping[str, Any]) -> None:
        self._responses = responses

    def read(self, path: str, **_parameters: object) -> Any:
        if isinstance(response := self._responses.get(path), Exception):
            raise response
        return response

    look_up = read

    def list_keys(self, path: str) -> list[str]:
        return [name.removeprefix(path) for name in self._responses if name.startswith(path)]


def find_problems(mount_type: str, vault: Mapping[str, Any], cluster: Mapping[str, Any]) -> list[str]:
    with ThreadPoolExecutor(1) as pool:
        recorder = Recorder(pool, lambda _: None, ReportedObjects())
        comparison = Comparison(Responses(vault), Responses(cluster), recorder, {})
        compare_mount(comparison, "", "m/", {"type": mount_type})
    return [difference.reason for difference in recorder.result.differences]


def kv_mount(value: object = "", limit: int = 0) -> dict[str, Any]:
    return {
        "m/config": {"max_versions": 20},
        "m/metadata/app": {"max_versions": limit, "versions": {"1": {"destroyed": False}}},
        "m/data/app": {"data": {"value": value}},
    }


@pytest.mark.parametrize(
    ("returned", "stored", "is_same"), [(1, 1.0, True), (2.0**63, 2**63 + 1, True), (1, 2, False), (1, "1", False)]
)
def test_kv_numbers_are_compared_as_vault_rounds_them(returned: object, stored: object, is_same: bool) -> None:
    assert find_problems("kv", kv_mount(returned), kv_mount(stored)) == ([] if is_same else ["differs in version 1"])


@pytest.mark.parametrize("own", [6, 5000])
def test_max_versions_must_be_as_written(own: int) -> None:
    assert find_problems("kv", kv_mount(limit=own), kv_mount(limit=own)) == []
    assert find_problems("kv", kv_mount(limit=own), kv_mount(limit=5)) == ["differs in max_versions"]


@pytest.mark.parametrize(("password", "problems"), [("", []), ("rotated", ["differs in password"])])
def test_a_static_role_without_a_password_differs_only_if_vault_has_one(password: str, problems: list[str]) -> None:
    role = {"m/static-role/bob": {"username": "bob"}}
    vault = role | {"m/static-cred/bob": {"username": "bob", "password": password}}
    assert find_problems("ldap", vault, role | {"m/static-cred/bob": FailedPrecondition("not rotated")}) == problems


@pytest.mark.parametrize(
    ("path", "in_vault", "in_cluster", "is_same"),
    [
        ("cubbyhole/", ["list", "read", "sudo"], ["delete", "list", "read"], True),
        ("secret/a/", ["read"], ["deny"], True),
        ("secret/a/", ["list", "read"], ["read"], False),
        ("secret/a/b", ["list", "read"], ["delete", "list", "read"], False),
        ("sys/leases/lookup/", ["list"], ["list", "sudo"], False),
        ("team/auth/token/accessors/", ["list"], ["list", "sudo"], False),
    ],
)
def test_only_the_permission_to_list_a_folder_is_compared(
    path: str, in_vault: list[str], in_cluster: list[str], is_same: bool
) -> None:
    vault, cluster = (
        read_capabilities(Responses({"sys/capabilities-accessor": {path: granted}}), "", "accessor", [path])
        for granted in (in_vault, in_cluster)
    )
    assert (vault == cluster) is is_same


@pytest.mark.parametrize(
    ("pattern", "reported", "in_cluster", "kinds"),
    [
        ("kv/a", None, ["deny"], ["capabilities"]),
        ("kv/a", ("policy", "app"), ["deny"], []),
        ("kv/a", ("policy", "other"), ["deny"], ["capabilities"]),
        ("kv/a", ("policy", "app"), ["read"], ["capabilities"]),
        ("kv/a", ("policy", "app"), ["delete", "read", "update"], ["capabilities"]),
        ("kv/a", None, None, ["capabilities"]),
        ("kv/a", ("disabled entity", "identity/entity/id/1"), None, []),
        ("kv/{{identity.entity.name}}", None, ["deny"], ["template"]),
        ("kv/{{identity.entity.name}}", None, ["delete"], ["capabilities"]),
        ("kv/{{identity.entity.metadata.empty}}/a", None, ["deny"], []),
    ],
)
def test_only_a_loss_of_capabilities_is_attributed_to_its_cause(
    pattern: str, reported: tuple[str, str] | None, in_cluster: list[str] | None, kinds: list[str]
) -> None:
    def respond(granted: list[str] | None) -> dict[str, Any]:
        return {"sys/capabilities-accessor": granted and {"verify": ["deny"], "kv/a": granted, "kv//a": granted}}

    objects = {
        "sys/policies/acl/app": {"policy": f'path "{pattern}" {{ capabilities = ["read", "update"] }}'},
        "identity/entity/id/1": {"id": "1", "name": "a", "metadata": {"empty": ""}},
    }
    findings = [Finding(Severity.WITHHELD, *reported, "")] if reported else []
    with ThreadPoolExecutor(1) as pool:
        recorder = Recorder(pool, lambda _: None, ReportedObjects(findings))
        vault, cluster = Responses(objects | respond(["read", "update"])), Responses(respond(in_cluster))
        token = {"policies": ["app"], "identity_policies": None, "entity_id": "1"}
        compare_grants(Comparison(vault, cluster, recorder, {}), "", {"accessor": token})
    assert [difference.kind for difference in recorder.result.differences] == kinds
