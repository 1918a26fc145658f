"""Uses the replicated clusters in `tests/released/data-461d4f2c.tar.gz`, which have only the kinds that 0.9.0 added."""

import json
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_ssh_public_identity, load_ssh_public_key
from support.fakes.webhook_receiver import WebhookReceiver
from support.processes.http_node import Node
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import require
from support.released.level_2 import DR, generate_operation_token
from support.released.level_3 import is_valid
from support.released.subscriptions import SUBSCRIPTIONS, list_messages, verify_signatures

_REMOVAL = "sys/person-removal"
_PASSWORD = "pw-8"
_READER = 'path "secret/data/*" { capabilities = ["read"] }'
_AUTHORIZATION = "Bearer receiver-credential"

_VERSIONS = {"secured": ["1", "2"], "gone": ["1", "2"], "skipped": ["2"], "owned": ["1"], "ended": []}
"""The versions that each subscription must report of the secret with its name, once the check has written one more.

`gone` was paused by status 410, `skipped` has skipped its first message, and the owner of `ended` was recreated.
"""


def node_with_hsm(folder: Path, root: Path, data: Path | None = None) -> Node:
    """Return a node that uses the SoftHSM token of the archive in `folder`."""
    config_file = folder / "softhsm2.conf"
    config_file.write_text(f"directories.tokendir = {folder}/hsm\nobjectstore.backend = file\n")
    node = Node(root, data)
    node.configure(hsm={"module": require("softhsm2"), "token": "released", "pin_env": "HSM_PIN"})
    node.add_environment(SOFTHSM2_CONF=str(config_file), HSM_PIN="12345678")
    return node


def _user_logs_in(node: Node, name: str) -> bool:
    return node.accepts("POST", f"/v1/auth/userpass/login/{name}", {"password": _PASSWORD}, headers={})


def _role_logs_in(node: Node, facts: dict[str, Any], secret_id: str) -> bool:
    body = {"role_id": facts["unsent"]["role_id"], "secret_id": secret_id}
    return node.accepts("POST", "/v1/auth/approle/login", body, headers={})


def check_stored(node: Node, facts: dict[str, Any]) -> None:
    for path, released in facts["stored"].items():
        expected = {name: value for name, value in released.items() if value}
        current = node.read(path)
        assert {name: current.get(name) for name in expected} == expected, path


def check_final_slash(node: Node, _: dict[str, Any]) -> None:
    assert node.http("POST", "/v1/auth/token/create/", {"policies": ["default"]})[0] == 400


def check_crl(node: Node, facts: dict[str, Any]) -> None:
    ca = x509.load_pem_x509_certificate(facts["ca"].encode())
    crl = x509.load_der_x509_crl(node.read("hsm-pki/crl"))
    assert crl.is_signature_valid(ca.public_key())
    assert int(facts["revoked"].replace(":", ""), 16) in [entry.serial_number for entry in crl]


def check_managed_keys(node: Node, facts: dict[str, Any]) -> None:
    ca = x509.load_pem_x509_certificate(facts["ca"].encode())
    issued = node.write("hsm-pki/issue/web", common_name="new.example.com", ttl="1h")["certificate"]
    x509.load_pem_x509_certificate(issued.encode()).verify_directly_issued_by(ca)

    signed_key = node.write("hsm-ssh/issue/ops", key_type="ed25519", ttl="1h")["signed_key"]
    certificate = load_ssh_public_identity(signed_key.strip().encode())
    certificate.verify_cert_signature()
    assert certificate.signature_key() == load_ssh_public_key(facts["ssh"].encode())

    # The mount named this key before it was registered, which grants nothing.
    node.write("sys/managed-keys/pkcs11/late/test/sign")
    status, _ = node.http(
        "POST", "/v1/not-granted/root/generate/kms", {"managed_key_name": "late", "common_name": "No"}
    )
    assert status in (400, 403)


def check_people(node: Node, facts: dict[str, Any]) -> None:
    """Both people created the same objects, and one was removed without them. Only stored creators link the two."""

    def list_own_access(name: str) -> list[bool]:
        has_lease = node.accepts("POST", "/v1/sys/leases/lookup", {"lease_id": facts[name]["lease"]})
        return [has_lease, _user_logs_in(node, name), *(is_valid(node, token) for token in facts[name]["tokens"])]

    def list_created_access(name: str) -> list[bool]:
        logs_in = _role_logs_in(node, facts, facts[name]["secret_id"])
        return [logs_in, *(is_valid(node, token) for token in facts[name]["orphans"])]

    assert not any(list_own_access("removed"))
    assert all(list_own_access("present"))
    for name in ("removed", "present"):
        assert all(list_created_access(name)), name
        node.write(f"{_REMOVAL}/start", person=facts[name]["id"], revoke_created=True)
        status_path = f"{_REMOVAL}/status/{facts[name]['id']}"
        eventually(lambda path=status_path: node.read(path)["state"] == "complete", "the removal is complete")
        assert not any(list_own_access(name) + list_created_access(name)), name


def check_subscriptions(node: Node, receiver: WebhookReceiver, facts: dict[str, Any]) -> None:
    def list_versions(name: str) -> list[str]:
        bodies = [json.loads(message.body) for message in list_messages(receiver, name)]
        return [body["data"]["current_version"] for body in bodies if body["type"] == "kv-v2/data-write"]

    for name in ("secured", "gone"):
        assert node.read(f"{SUBSCRIPTIONS}/{name}")["state"] == "paused"
    for name in _VERSIONS:
        node.write(f"{SUBSCRIPTIONS}/{name}", paused=False)
    eventually(  # a gap covers the writes until then
        lambda: list_versions("secured") and list_versions("gone") and list_messages(receiver, "skipped"),
        "the waiting messages arrive",
    )
    for name in reversed(_VERSIONS):
        node.write(f"secret/data/hooks/{name}", data={"v": "2"})
    eventually(
        lambda: all(list_versions(name)[-1:] == versions[-1:] for name, versions in _VERSIONS.items() if versions),
        "the new messages arrive",
    )
    eventually(lambda: node.read(f"{SUBSCRIPTIONS}/ended")["state"] == "failing", "the owner has no access")
    assert {name: list_versions(name) for name in _VERSIONS} == _VERSIONS
    for name in _VERSIONS:
        messages = list_messages(receiver, name)
        verify_signatures(messages, facts["secrets"][name])
        for message in messages:
            assert message.headers["Authorization"] == (_AUTHORIZATION if name == "secured" else None)


def check_unsent_changes(former: Node, primary: Node, facts: dict[str, Any], keys_file: Path) -> None:
    """The old primary follows again, and applies its retained changes one by one. keys_file: the old primary's."""
    unsent = facts["unsent"]
    former.write(
        f"{DR}/secondary/update-primary",
        token=primary.write(f"{DR}/primary/secondary-token", id="london-again")["token"],
        dr_operation_token=generate_operation_token(former, keys_file),
        skip_safety_copy=True,
    )
    eventually(
        lambda: former.read(f"{DR}/status").get("whole") and former.accepts("GET", f"/v1/{DR}/unsent"),
        "the old primary follows",
    )
    rows = former.read(f"{DR}/unsent?detailed=true&limit=1000")["changes"]
    assert [(row["id"], row["path"]) for row in rows] == [(row["id"], row["path"]) for row in unsent["rows"]]
    assert not former.write(f"{DR}/unsent")["applied"], "0.9.0 did not record why the token and the secret ID ended"

    def apply(row: dict[str, Any]) -> None:
        former.write(f"{DR}/unsent", id=row["id"], detailed=True, force=True)

    (first_user,) = (row for row in rows if row["path"] == "auth/userpass/users/first")
    apply(first_user)
    assert [_user_logs_in(primary, name) for name in ("first", "second")] == [True, False]
    for row in rows:
        if row is not first_user:
            apply(row)
    assert [_user_logs_in(primary, name) for name in ("second", "deleted")] == [True, False]
    assert [_role_logs_in(primary, facts, unsent[name]) for name in ("new_secret_id", "secret_id")] == [True, False]
    assert not is_valid(primary, unsent["token"])
    assert primary.read("secret/data/unsent")["data"] == {"v": "unsent"}
    assert primary.read("sys/policies/acl/unsent")["policy"] == _READER
    assert primary.read("auth/token/roles/unsent")["allowed_policies"] == ["unsent"]
    assert primary.read("sys/mounts/unsent")["type"] == "kv"
    assert primary.read("sys/mounts/tuned")["description"] == "only at the new primary"


def check(node: Node, receiver: WebhookReceiver, facts: dict[str, Any]) -> None:
    for part in (check_stored, check_final_slash, check_crl, check_managed_keys, check_people):
        part(node, facts)
    check_subscriptions(node, receiver, facts)
