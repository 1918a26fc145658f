"""Responses and errors in Vault's format."""

import json

import msgspec
import pytest
from support.node.core_node import CoreNode

from holdfast.common import json_codec
from holdfast.core.mounts.resolved_route import resolve_route
from holdfast.core.mounts.table import Kind, MountTable, new_mount
from holdfast.core.pipeline.failures import FAILED_IN
from holdfast.core.plugin.internal.error_kinds import MISSING_PARAMETER, MISSING_PREREQUISITE
from holdfast.core.request import Operation, RawBody, Response
from holdfast.engines.ssh import SshEngine
from holdfast.gateways.vault import errors, responses
from holdfast.gateways.vault.differences import explain_unsupported
from holdfast.gateways.vault.health import health_response
from holdfast.gateways.vault.responses import NO_CONTENT, NOT_FOUND
from holdfast.proto.errors import (
    LOGIN_METHOD,
    NO_ROUTE,
    AlreadyExists,
    AlreadyInitialized,
    Conflict,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)

MOUNTS = {"secret/": "kv", "db/": "database", "team/db/": "database", "auth/corp/": "ldap", "ssh/": "ssh"} | {
    f"{prefix}{engine}/": engine for prefix in ("", "auth/") for engine in ("aws", "gcp", "kubernetes", "ldap")
}


def route_of(path):
    mount = new_mount(engine="", created="", options={}, description="", random_bytes=bytes)
    mounts = {
        at: msgspec.structs.replace(mount, type=engine, kind=Kind.AUTH if at.startswith("auth/") else Kind.SECRET)
        for at, engine in MOUNTS.items()
    }
    return resolve_route("", path, MountTable(mounts))


def error_response(error, path="", method="GET"):
    return errors.error_response(error, route_of(path), method)


def build_response(response, operation, path, request_id):
    return responses.build_response(response, operation, route_of(path), request_id)


def answer(response, operation=Operation.READ, path="secret/data/app"):
    status, body, *_ = build_response(response, operation, path, "id-1")
    return status, json.loads(body) if body else None


def test_numbers_keep_their_spelling() -> None:
    stored = json_codec.loads('{"price":3.10}')
    assert (
        b'"data":{"price":3.10}'
        in build_response(Response(data=stored), Operation.READ, "secret/data/app", "id-1").body
    )


def test_response_has_vaults_envelope() -> None:
    status, body = answer(Response(data={"a": 2**70}, warnings=("w",), mount_type="kv"))
    assert status == 200
    assert body == {
        "request_id": "id-1",
        "lease_id": "",
        "renewable": False,
        "lease_duration": 0,
        "data": {"a": 2**70},
        "wrap_info": None,
        "warnings": ["w"],
        "auth": None,
        "mount_type": "kv",
    }


def test_sys_fields_are_repeated_at_top_level_without_hiding_envelope() -> None:
    _, body = answer(Response(data={"secret/": {"type": "kv"}, "data": "x"}), path="sys/mounts")
    assert body["secret/"] == body["data"]["secret/"] == {"type": "kv"}


def test_raw_body_is_sent_unchanged_and_stored_data_is_never_raw() -> None:
    raw = RawBody(content_type="text/plain", body=b"a 1", status=202)
    assert build_response(Response(raw=raw), Operation.READ, "sys/metrics", "id-1") == (202, b"a 1", (), b"text/plain")
    stored = {"http_raw_body": "YQ==", "http_content_type": "text/html", "raw": {"content_type": "text/html"}}
    assert answer(Response(data=stored))[1]["data"] == stored


@pytest.mark.parametrize("path", ["sys/seal-status", "sys/unseal"])
def test_api_version_is_semver(path) -> None:
    _, body = answer(Response(data={"version": "0.2.0.dev1+local"}), path=path)
    assert body["version"] == body["data"]["version"] == "1.21.0+holdfast.0.2.0.dev1-local"
    assert answer(Response(data={"version": "mine"}))[1]["data"] == {"version": "mine"}


@pytest.mark.parametrize(
    "path", ["sys/raw", "sys/raw/core/keyring", "sys/config/ui/custom-messages", "sys/mfa/method/totp/x"]
)
def test_unsupported_vault_feature_is_explained(path) -> None:
    assert explain_unsupported(path).startswith("this path is not supported: ")
    assert not explain_unsupported("sys/rawer")
    assert not explain_unsupported("secret/data/x")


def test_write_without_data_returns_no_content() -> None:
    assert answer(Response(), Operation.UPDATE) == (204, None)
    assert answer(Response(), Operation.DELETE) == (204, None)


def test_missing_object_is_404_without_errors() -> None:
    assert answer(Response()) == (404, {"errors": []})
    assert answer(Response(data={"keys": []}), Operation.LIST) == (404, {"errors": []})
    assert error_response(NotFound("no secret is stored at this path")) == NOT_FOUND


def test_unrouted_path_is_404_with_reason() -> None:
    for path, phrase in (
        ("a/b", 'no handler for route "a/b". route entry not found. '),
        ("sys/b", "unsupported path: "),
    ):
        status, body, *_ = error_response(NotFound("why", details=NO_ROUTE), path)
        assert (status, json.loads(body)["errors"]) == (404, [f"{phrase}why"])


def test_deleted_version_is_404_with_metadata() -> None:
    metadata = dict.fromkeys(("created_time", "custom_metadata", "deletion_time", "destroyed", "version"))
    assert answer(Response(data={"data": None, "metadata": metadata}))[0] == 404
    assert answer(Response(data={"data": None, "metadata": {"mine": 1}}))[0] == 200


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (InvalidArgument("x"), 400),
        (Conflict("x"), 400),
        (FailedPrecondition("x"), 400),
        (Unauthenticated("x"), 403),
        (PermissionDenied("permission denied: x"), 403),
        (Unimplemented("x"), 405),
        (Overloaded("x"), 429),
        (Sealed("x"), 503),
    ],
)
def test_rejections_have_vaults_statuses(error, status) -> None:
    found, body, *_ = error_response(error)
    assert found == status
    [message] = json.loads(body)["errors"]
    assert message.endswith("x")
    assert message.startswith("permission denied: ") is (status == 403)


@pytest.mark.parametrize(
    ("error", "path", "status", "phrase"),
    [
        (Sealed("x"), "secret/data/a", 503, "Vault is sealed"),
        (AlreadyInitialized("x"), "sys/init", 400, "Vault is already initialized"),
        (AlreadyExists("x"), "sys/auth/userpass", 400, "path is already in use at userpass/"),
        (Conflict("x"), "secret/data/a", 400, "check-and-set parameter did not match the current version"),
        (
            Unauthenticated("x", details={LOGIN_METHOD: "userpass"}),
            "auth/u/login/amy",
            400,
            "invalid username or password",
        ),
        (Unauthenticated("x", details={LOGIN_METHOD: "approle"}), "auth/a/login", 400, "invalid role or secret ID"),
        (Unauthenticated("x"), "auth/u/login/amy", 403, "permission denied: invalid token"),
        (Unauthenticated("x"), "sys/wrapping/unwrap", 400, "wrapping token is not valid or does not exist"),
        (NotFound("x"), "auth/token/lookup", 403, "permission denied: bad token"),
        (NotFound("x"), "sys/mounts/a/tune", 400, 'tune of path "a/" failed: no mount entry found'),
        (NotFound("x"), "sys/mounts/auth/a/tune", 400, 'tune of path "auth/a/" failed: no mount entry found'),
        (NotFound("x"), "auth/token/create/r", 400, "unknown role r"),
    ],
)
def test_error_messages_contain_vault_phrases(error, path, status, phrase) -> None:
    found, body, *_ = error_response(error, path, "PUT")
    assert (found, json.loads(body)["errors"]) == (status, [f"{phrase}: x"])


@pytest.mark.parametrize(
    ("error", "path", "status"),
    [
        (Unavailable("x", details={FAILED_IN: "ldap"}), "auth/corp/login/ada", 500),
        (Unavailable("x"), "auth/corp/login/ada", 503),
        (Unavailable("x", details={FAILED_IN: "database"}), "db/config/main", 400),
        (Unavailable("x", details={FAILED_IN: "aws"}), "aws/creds/app", 400),
        (Unavailable("x", details={FAILED_IN: "aws"}), "auth/aws/role/app", 400),
        (Unavailable("x", details={FAILED_IN: "aws"}), "aws/static-roles/app", 500),
        (Unavailable("x", details={FAILED_IN: "aws"}), "auth/aws/config/rotate-root", 500),
        (Unavailable("x", details={FAILED_IN: "gcp"}), "gcp/roleset/app", 400),
        (Unavailable("x", details={FAILED_IN: "gcp"}), "gcp/impersonated-account/app", 400),
        (Unavailable("x", details={FAILED_IN: "gcp"}), "auth/gcp/login", 400),
        (Unavailable("x", details={FAILED_IN: "gcp"}), "gcp/config/rotate-root", 500),
        (Unavailable("x"), "aws/creds/app", 503),
        (FailedPrecondition("x", details=MISSING_PREREQUISITE), "ldap/static-role/team/app", 500),
        (FailedPrecondition("x", details=MISSING_PREREQUISITE), "team/db/creds/app", 500),
        (FailedPrecondition("not an allowed role: x"), "team/db/creds/app", 400),
        (InvalidArgument("x", details=MISSING_PARAMETER), "cubbyhole/a", 500),
        (InvalidArgument("x", details=MISSING_PARAMETER), "kv/a", 400),
        (InvalidArgument("x", details=MISSING_PARAMETER), "secret/data/cubbyhole/a", 400),
    ],
)
def test_internal_errors_have_vaults_status_and_keep_their_message(error, path, status) -> None:
    response = error_response(error, path, "PUT")
    assert response.status == status
    assert json.loads(response.body)["errors"][0].endswith(error.message)


def test_disable_and_cancel_are_idempotent() -> None:
    for error, method, path in (
        (NotFound("x"), "DELETE", "sys/audit/file"),
        (FailedPrecondition("x"), "DELETE", "sys/generate-root/attempt"),
    ):
        assert error_response(error, path, method) == NO_CONTENT
        assert error_response(error, path) != NO_CONTENT


def test_update_of_missing_object_names_it() -> None:
    status, body, *_ = error_response(NotFound("no such node"), "sys/storage/raft/remove-peer", "PUT")
    assert (status, json.loads(body)) == (404, {"errors": ["no such node"]})


@pytest.mark.parametrize(
    ("state", "query", "status"),
    [
        ("active", {}, 200),
        ("standby", {}, 429),
        ("standby", {"standbyok": "true"}, 200),
        ("standby", {"standbyok": ""}, 200),
        ("standby", {"standbyok": "false"}, 429),
        ("standby", {"perfstandbyok": "true", "activecode": "299"}, 299),
        ("standby", {"standbycode": "202"}, 202),
        ("sealed", {}, 503),
        ("sealed", {"sealedcode": "204"}, 204),
        ("uninitialized", {}, 501),
        ("uninitialized", {"uninitcode": "200"}, 200),
        ("no_leader", {"standbyok": "true"}, 503),
        ("no_leader", {"haunhealthycode": "474"}, 474),
    ],
)
def test_health_uses_requested_status_codes(state, query, status) -> None:
    assert health_response({"state": state}, {**query, "other": "1"})[0] == status


def test_invalid_health_status_code_is_rejected() -> None:
    with pytest.raises(InvalidArgument):
        health_response({"state": "active"}, {"activecode": "99"})


def test_invalid_token_gets_openid_error_format() -> None:
    status, body, headers, _ = error_response(Unauthenticated("ended"), "identity/oidc/provider/default/userinfo")
    assert (status, json.loads(body)["error"]) == (401, "invalid_token")
    assert headers == ((b"www-authenticate", b'Bearer error="invalid_token"'),)


def test_renewing_an_expired_lease_fails_with_exactly_vaults_message() -> None:
    status, body, *_ = error_response(NotFound("the lease has expired"), "sys/leases/renew", "PUT")
    assert (status, json.loads(body)) == (400, {"errors": ["lease not found"]})


@pytest.mark.parametrize(("path", "expected"), [("kubernetes/check", NO_CONTENT), ("secret/check", NOT_FOUND)])
def test_successful_connection_check_is_not_reported_as_missing(path, expected):
    assert responses.build_response(Response(), Operation.READ, route_of(path), "id") == expected


async def test_missing_ssh_ca_has_exactly_the_message_that_terraform_compares() -> None:
    node = await CoreNode(engines=[SshEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    for path in ("ssh/config/ca", "ssh/issuer/default"):
        await node.ask("update", "ssh/config/ca", {"key_type": "ed25519"})
        if path == "ssh/issuer/default":  # another issuer prevents the deletion of config/ca
            await node.ask("update", "ssh/issuers/import", {"key_type": "ed25519"})
        await node.ask("delete", path)
        with pytest.raises(InvalidArgument) as missing:
            await node.ask("read", "ssh/config/ca")
        status, body, *_ = error_response(missing.value, "ssh/config/ca")
        assert (status, json.loads(body)["errors"]) == (400, ["keys haven't been configured yet"])
    assert json.loads(error_response(InvalidArgument("other"), "ssh/config/ca")[1])["errors"] == ["other"]
