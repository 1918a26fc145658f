"""The SSH and TOTP engines."""

from contextlib import ExitStack
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_ssh_public_identity
from support.vault.imported_engines import differences
from support.vault.vault_snapshots import Api, RaftVault

from holdfast.engines.ssh import keys

SSH, TOTP = "ssh-hosts", "codes"
ROLES: dict[str, dict[str, Any]] = {
    "users": {
        "key_type": "ca", "allow_user_certificates": True, "allowed_users": "ada,bob", "default_user": "ada",
        "allowed_extensions": "permit-pty", "default_extensions": {"permit-pty": ""}, "ttl": "30m", "max_ttl": "2h",
        "allowed_critical_options": "source-address", "default_critical_options": {"force-command": "true"},
        "allowed_user_key_lengths": {"ed25519": 0, "rsa": [3072, 4096]}, "key_id_format": "{{role_name}}",
        "not_before_duration": "1m", "algorithm_signer": "rsa-sha2-512",
    },
    "hosts": {
        "key_type": "ca", "allow_host_certificates": True, "allowed_domains": "example.test", "allow_subdomains": True,
    },
    "otp": {
        "key_type": "otp", "default_user": "ada", "allowed_users": "bob", "cidr_list": "10.0.0.0/8",
        "exclude_cidr_list": "10.9.0.0/16", "port": 2222,
    },
    "unwise": {
        "key_type": "ca", "allow_user_certificates": True, "allowed_users": "ada, web-*", "algorithm_signer": "ssh-rsa",
        "allowed_user_key_lengths": {"dsa": 1024},
    },
    "anywhere": {"key_type": "otp", "default_user": "ada"},
}  # fmt: skip
TOTP_KEYS: dict[str, dict[str, Any]] = {
    "default": {},
    "sha256": {"algorithm": "SHA256", "digits": 8, "period": 60, "skew": 0},
    "sha512": {"algorithm": "SHA512", "key_size": 33},
}


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    vault.write(f"sys/mounts/{SSH}", type="ssh")
    private = keys.new_key("rsa", 2048)
    public = f"{keys.public_of(private)} ca@example.test\n"
    vault.write(f"{SSH}/config/ca", private_key=keys.pem_of(private), public_key=public)
    for name, role in ROLES.items():
        vault.write(f"{SSH}/roles/{name}", **role)
    vault.write(f"{SSH}/config/zeroaddress", roles="anywhere")
    held = {name: vault.write(f"{SSH}/creds/otp", ip="10.1.2.3") for name in ("unused", "used", "revoked")}
    vault.write(f"{SSH}/verify", otp=held["used"]["data"]["key"])
    vault.write(f"sys/mounts/{TOTP}", type="totp")
    for name, settings in TOTP_KEYS.items():
        vault.write(f"{TOTP}/keys/{name}", generate=True, issuer="bank", account_name="shop", qr_size=0, **settings)
    return held


def verify(api: Api, otp: Any) -> Any:
    return api.request("POST", f"{SSH}/verify", {"otp": otp["data"]["key"]}, token="").json().get("data")


class TestSsh:
    @pytest.mark.parametrize("path", ["config/ca", "config/zeroaddress", *(f"roles/{name}" for name in ROLES)])
    def test_ca_and_roles_match_vault(self, vault: Api, cluster: Api, path: str) -> None:
        assert not differences(vault, cluster, f"{SSH}/{path}")

    def test_certificates_are_signed_by_the_same_ca(self, vault: Api, cluster: Api) -> None:
        signed = cluster.write(f"{SSH}/issue/users", key_type="ed25519")["data"]["signed_key"]
        certificate: Any = load_ssh_public_identity(signed.encode())
        certificate.verify_cert_signature()
        signer = certificate.signature_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
        assert signer.decode() == vault.read(f"{SSH}/config/ca")["public_key"].rpartition(" ")[0]

    def test_a_one_time_password_works_once_unless_it_was_used_or_is_revoked(self, cluster: Api, held: Any) -> None:
        assert verify(cluster, held["unused"]) == {"ip": "10.1.2.3", "role_name": "otp", "username": "ada"}
        cluster.write("sys/leases/revoke", lease_id=held["revoked"]["lease_id"])
        assert [verify(cluster, otp) for otp in held.values()] == [None] * 3

    def test_no_role_is_withheld(self, imported: Any) -> None:
        assert {finding["severity"] for finding in imported.findings(f"{SSH}/")} <= {"note"}


class TestTotp:
    @pytest.mark.parametrize("name", TOTP_KEYS)
    def test_a_key_generates_the_same_codes(self, vault: Api, cluster: Api, imported: Any, name: str) -> None:
        assert not differences(vault, cluster, f"{TOTP}/keys/{name}")
        before, code, after = (api.read(f"{TOTP}/code/{name}")["code"] for api in (vault, cluster, vault))
        assert code in (before, after)
        assert not imported.findings(f"{TOTP}/")
