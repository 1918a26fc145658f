"""Every hvac method of the secrets engines other than KV, with only the arguments that hvac or Vault requires.

hvac fills in the other parameters, often with empty strings. Every configured address is on loopback.
"""

import json
from pathlib import Path

import pytest
from hvac.api import secrets_engines
from support.differential import Servers
from support.differential.hvac_calls import hvac_calls
from support.samples import gcp as gcp_samples
from support.samples.pki import authority, request
from support.samples.ssh import PUBLIC
from support.servers.moto_server import moto_server
from support.servers.postgres import CREATION, postgres
from support.servers.slapd import BASE, MANAGER, PASSWORDS, SEARCHER, slapd

DATA = "aGVsbG8="
UNUSED_URL = "https://127.0.0.1:1"


def test_pki(servers: Servers) -> None:
    csr, (certificate, key) = request("b.example.test"), authority("Other")
    ec = {"extra_params": {"key_type": "ec"}}  # RSA keys are slow to generate
    with servers.compare("hvac-pki", "omitted-parameters") as api, hvac_calls(api, secrets_engines.Pki) as call:
        api.post("sys/mounts/pki", type="pki")
        issuer = call("generate_root", "internal", "Root", **ec)["data.issuer_id"]
        call("set_crl_configuration")
        call("set_urls", {"ocsp_servers": UNUSED_URL})
        for method in ("read_ca_certificate", "read_ca_certificate_chain", "read_crl_configuration", "read_urls"):
            call(method)
        call("create_or_update_role", "default")
        call("read_role", "default")
        call("list_roles")
        call("delete_role", "default")
        api.post("pki/roles/web", allow_any_name=True, key_type="ec", ttl="1h")
        serial = call("generate_certificate", "web", "a.example.test")["data.serial_number"]
        call("sign_certificate", "web", csr, "b.example.test")
        call("sign_verbatim", csr, extra_params={"ttl": "1h"})
        call("revoke_certificate", serial)
        call("read_certificate", serial)
        for method in ("list_certificates", "read_crl", "rotate_crl", "tidy"):
            call(method)
        below = call("generate_intermediate", "internal", "Below", **ec)["data.csr"]
        call("set_signed_intermediate", call("sign_intermediate", below, "Below")["data.certificate"])
        call("sign_self_issued", certificate)
        call("submit_ca_information", f"{key}\n{certificate}")
        call("list_issuers")
        for method in ("update_issuer", "read_issuer", "revoke_issuer", "delete_issuer"):
            call(method, issuer)
        call("delete_root")


@pytest.mark.filterwarnings("ignore:Call to deprecated function")
def test_ssh(servers: Servers) -> None:
    with servers.compare("hvac-ssh") as api, hvac_calls(api, secrets_engines.Ssh) as call:
        api.post("sys/mounts/ssh", type="ssh")
        call("create_or_update_key", "dynamic", error="")  # Vault has removed dynamic keys
        call("delete_key", "dynamic", error="")
        call("submit_ca_information", key_type="ed25519")
        call("read_public_key")
        call("create_role", "users", key_type="ca", allow_user_certificates=True, default_user="ada", allowed_users="*")
        call("create_role", "otp", key_type="otp", default_user="ada")
        for name in ("users", "otp"):
            call("read_role", name)
        call("list_roles")
        call("sign_ssh_key", "users", PUBLIC)
        call("configure_zeroaddress_roles", "otp")
        call("list_zeroaddress_roles")
        call("list_roles_by_ip", "127.0.0.1")
        call("verify_ssh_otp", call("generate_ssh_credentials", "otp", ip="127.0.0.1")["data.key"])
        call("delete_zeroaddress_role")
        call("delete_role", "otp")
        call("delete_ca_information")


def test_transit(servers: Servers) -> None:
    with servers.compare("hvac-transit") as api, hvac_calls(api, secrets_engines.Transit) as call:
        api.post("sys/mounts/transit", type="transit")
        for method in ("create_key", "rotate_key", "update_key_configuration", "read_key"):
            call(method, "k")
        call("list_keys")
        ciphertext = call("encrypt_data", "k", DATA)["data.ciphertext"]
        call("decrypt_data", "k", ciphertext)
        call("rewrap_data", "k", ciphertext)
        call("generate_data_key", "k", "wrapped")
        call("generate_random_bytes")
        call("hash_data", DATA)
        call("verify_signed_data", "k", DATA, hmac=call("generate_hmac", "k", DATA)["data.hmac"])
        call("create_key", "signing", key_type="ecdsa-p256")
        call("verify_signed_data", "signing", DATA, signature=call("sign_data", "signing", DATA)["data.signature"])
        allowed = dict.fromkeys(("exportable", "allow_plaintext_backup", "deletion_allowed"), True)
        api.post("transit/keys/k/config", min_decryption_version=2, min_encryption_version=2, **allowed)
        call("export_key", "k", "encryption-key")
        call("trim_key", "k", 2)
        backup = call("backup_key", "k")["data.backup"]
        call("delete_key", "k")
        call("restore_key", backup)


@pytest.mark.exhaustive
@pytest.mark.slow
@pytest.mark.requires("initdb")
def test_database(servers: Servers) -> None:
    with (
        postgres() as server,
        servers.compare("hvac-database") as api,
        hvac_calls(api, secrets_engines.Database) as call,
    ):
        admins = [f"admin{index}" for index in range(len(servers.all))]  # each server rotates its own password
        server.sql("; ".join(f"CREATE ROLE {name} SUPERUSER LOGIN PASSWORD 'first'" for name in (*admins, "app")))
        api.post("sys/mounts/database", type="database")
        login = {"connection_url": server.url, "username": api.placeholder(admins), "password": "first"}
        call("configure", "db", "postgresql-database-plugin", allowed_roles="*", **login)
        for method in ("rotate_root_credentials", "reset_connection", "read_connection"):
            call(method, "db")
        call("create_role", "web", "db", CREATION.partition(";")[0])
        call("create_static_role", "app", "db", "app", [])
        for method in ("list_connections", "list_roles", "list_static_roles"):
            call(method)
        call("read_role", "web")
        api.post("sys/leases/revoke", lease_id=call("generate_credentials", "web")["lease_id"], sync=True)
        call("delete_role", "web")
        for method in ("rotate_static_role_credentials", "read_static_role", "get_static_credentials"):
            call(method, "app")
        call("delete_static_role", "app")
        call("delete_connection", "db")


@pytest.mark.requires("slapd")
def test_ldap(servers: Servers, tmp_path: Path) -> None:
    with slapd(tmp_path) as server, servers.compare("hvac-ldap") as api, hvac_calls(api, secrets_engines.Ldap) as call:
        api.post("sys/mounts/ldap", type="ldap")
        call("read_config", error="")
        directory = {"url": server.secure, "certificate": server.certificate, "userdn": BASE}
        call("configure", MANAGER, PASSWORDS["manager"], **directory)
        call("create_or_update_static_role", "ada", "ada", f"uid=ada,ou=people,{BASE}", "1h")
        call("list_static_roles")
        for method in ("rotate_static_credentials", "generate_static_credentials", "read_static_role"):
            call(method, "ada")
        call("delete_static_role", "ada")
        names = ("manager", "searcher", "bob")  # each server rotates its own password
        accounts = api.placeholder([MANAGER, SEARCHER, f"uid=bob,ou=people,{BASE}"])
        call("configure", accounts, api.placeholder([PASSWORDS[name] for name in names]), **directory)
        call("rotate_root")


@pytest.mark.exhaustive
@pytest.mark.slow
def test_aws(servers: Servers) -> None:
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
    with moto_server() as server, servers.compare("hvac-aws") as api, hvac_calls(api, secrets_engines.Aws) as call:
        iam, names = server.client("iam"), [f"root-{index}" for index in range(len(servers.all))]
        keys = [iam.create_access_key(UserName=iam.create_user(UserName=name)["User"]["UserName"]) for name in names]
        api.post("sys/mounts/aws", type="aws")
        call(
            "configure_root_iam_credentials",
            *(api.placeholder([key["AccessKey"][part] for key in keys]) for part in ("AccessKeyId", "SecretAccessKey")),
            iam_endpoint=server.endpoint,  # without these, later calls would contact AWS
            sts_endpoint=server.endpoint,
        )
        call("rotate_root_iam_credentials")
        call("configure_lease", "1h", "2h")
        call("read_lease_config")
        call("create_or_update_role", "user", "iam_user", json.dumps(policy))
        call("list_roles")
        call("read_role", "user")
        api.post("sys/leases/revoke", lease_id=call("generate_credentials", "user")["lease_id"], sync=True)
        call("delete_role", "user")


def test_gcp(servers: Servers) -> None:
    contact_google = (  # Vault's engine cannot be pointed at another endpoint
        *("rotate_root_credentials", "create_or_update_roleset"),
        *("create_or_update_static_account", "create_or_update_impersonated_account"),
    )
    with servers.compare("hvac-gcp") as api, hvac_calls(api, secrets_engines.Gcp, omitted=contact_google) as call:
        api.post("sys/mounts/gcp", type="gcp")
        call("read_config", error="")
        call("configure", gcp_samples.credentials(token_uri=UNUSED_URL))
        for method in sorted(call.uncalled - set(contact_google)):
            arguments = () if method.startswith("list") else ("absent",)
            call(method, *arguments, error=None if method.startswith("delete") else "")


def test_rabbitmq(servers: Servers) -> None:
    with servers.compare("hvac-rabbitmq") as api, hvac_calls(api, secrets_engines.RabbitMQ) as call:
        api.post("sys/mounts/rabbitmq", type="rabbitmq")
        call("configure", UNUSED_URL, "admin", "password", verify_connection=False)
        call("configure_lease", 60, 120)
        call("create_role", "web", "management")
        call("read_role", "web")
        call("delete_role", "web")
        call("generate_credentials", "web", error="unknown role")
