"""Runs the blocks that `<!-- try: task -->` marks, as an administrator in Vault mode, and checks the result."""

import json
import os
import re
import shlex
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
import requests
from cryptography import x509
from cryptography.hazmat.primitives.serialization import pkcs12
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.manual.administrator import DISPLAY_NAME, log_in
from support.manual.page_shell import PageShell
from support.manual.pages import find_policy, read_page
from support.manual.values import KEY, PASSWORD
from support.processes.running import Running, configured, own_cluster, reset_cluster
from support.pytest_plugins.prerequisites import ROOT
from support.servers.vault_server import vault_command, vault_server

from holdfast.client import Client, errors

pytestmark = [pytest.mark.slow, pytest.mark.vault_mode(True), pytest.mark.requires("jq")]

DOCS = ROOT / "docs"
_BLOCK = re.compile(r"<!-- try: task -->\n```\w+\n(.*?)```", re.DOTALL)

running = own_cluster(1, configured(strict_rules=True))


@pytest.fixture
def root(running: Running) -> Iterator[Client]:
    reset_cluster(running)
    with running.client() as client:
        yield client


@pytest.fixture
def shell(running: Running, root: Client, tmp_path: Path) -> PageShell:
    address = running.cluster.nodes[0].api_address
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": log_in(running),
    }
    return PageShell(tmp_path, f"https://{address}", environment)


def read_blocks(page: str, replacements: Mapping[str, str] = {}) -> str:
    """Return a page's marked blocks as one script, with the reader's values for its placeholders."""
    script = "".join(_BLOCK.findall((DOCS / page).read_text()))
    for placeholder, value in replacements.items():
        assert placeholder in script, placeholder
        script = script.replace(placeholder, value)
    return script


def test_every_marked_page_is_tested() -> None:
    marked = {page.relative_to(DOCS).as_posix() for page in DOCS.rglob("*.md") if _BLOCK.search(page.read_text())}
    assert marked == set(re.findall(r'read_blocks\("(.+?\.md)"', Path(__file__).read_text()))


def test_token_is_shown_listed_and_logged_out(shell: PageShell, running: Running, root: Client) -> None:
    token = shell.environment.pop("HOLDFAST_TOKEN")
    shell.run("holdfast login -no-print -", stdin=token)
    assert (shell.home / ".holdfast-token").read_text().strip() == token
    accessors = root.logical.list("auth/token/accessors").data["keys"]
    output = shell.run(read_blocks("concepts/tokens.md"))
    assert re.search(rf"(?s)display_name +{DISPLAY_NAME}\n.*\npolicies [^\n]*admin", output)
    assert {json.loads(line)["accessor"] for line in re.findall(r"(?m)^\{.*", output)} == set(accessors)
    assert re.search(r"text +temporary\n", output)
    assert root.logical.read("sys/auth/token/tune").data["max_lease_ttl"] == 2160 * 3600
    assert token in output
    assert not (shell.home / ".holdfast-token").exists()
    with pytest.raises((errors.NotFound, errors.PermissionDenied)):
        root.logical.write("auth/token/lookup", {"token": token})


def test_commands_that_show_safer_defaults_fail_and_the_others_succeed(shell: PageShell) -> None:
    script = read_blocks("getting-started/safer-than-vault.md")
    script, count = re.subn(r"(?m)^(.+?) +# fails$", r"if \1; then exit 9; fi 2>&1", script)
    assert count == 5
    errors_shown = re.findall(r"(?m)^Error: .*", shell.run(script))
    causes = ("permission denied", "permission denied", "token", "secret_id_bound_cidrs", "-role")
    assert [cause for cause, shown in zip(causes, errors_shown, strict=True) if cause not in shown] == []


@pytest.mark.exhaustive
def test_vault_accepts_every_command_that_shows_a_safer_default(tmp_path: Path) -> None:
    script = read_blocks(
        "getting-started/safer-than-vault.md", {"holdfast ": f"{vault_command()} ", "HOLDFAST": "VAULT"}
    )
    with vault_server() as vault:
        vault.client.sys.create_or_update_policy("admin", find_policy("recipes/create-an-administrator", "admin"))
        token = vault.client.auth.token.create(policies=["admin"])["auth"]["client_token"]
        shell = PageShell(tmp_path, vault.address, {**vault.environment, "VAULT_TOKEN": token, "HOME": str(tmp_path)})
        assert shell.run(script).count("s3cr3t") == 3


@pytest.mark.exhaustive
def test_policy_is_attached_edited_and_tried(shell: PageShell, root: Client) -> None:
    root.logical.write("sys/policies/acl/shop", {"policy": 'path "secret/data/shop/*" { capabilities = ["read"] }'})
    root.logical.write("sys/policies/acl/billing", {"policy": 'path "secret/data/x" { capabilities = ["read"] }'})
    for method in ("userpass", "approle"):
        root.logical.write(f"sys/auth/{method}", {"type": method})
    root.logical.write("auth/userpass/users/ann", {"password": "correct-horse"})
    root.logical.write("auth/approle/role/ci", {"token_ttl": "1h"})
    assert re.search(r"sudo.*\nread\n", shell.run(read_blocks("concepts/policies.md")))
    token = root.logical.write("auth/token/create", {"policies": "examples"}).auth["client_token"]
    expected = {"secret/data/dev/db": ["read"], "secret/data/dev/payroll/db": ["deny"], "secret/data/prod/db": ["deny"]}
    capabilities = root.logical.write("sys/capabilities", {"token": token, "paths": list(expected)}).data
    assert {path: capabilities[path] for path in expected} == expected
    operator = root.logical.write("auth/token/create", {"policies": "operator"}).auth["client_token"]
    shell.environment["HOLDFAST_TOKEN"] = operator
    shell.run("holdfast secrets enable transit; holdfast auth enable cert; holdfast auth list; holdfast policy list")
    assert "billing" not in root.logical.list("sys/policies/acl").data["keys"]
    assert root.logical.read("auth/approle/role/ci").data["token_policies"] == ["shop"]
    assert root.logical.read("identity/group/name/web").data["policies"] == ["shop"]


@pytest.mark.exhaustive
def test_kv_keys_values_and_metadata_are_stored_as_described(shell: PageShell, root: Client) -> None:
    root.kv.put("shop/db", {"username": "admin", "password": "first"})
    replacements = {"holdfast kv diff": "! holdfast kv diff", "host=db-1": "host=-"}
    output = shell.run(read_blocks("secrets-engines/kv.md", replacements), stdin=KEY)
    assert "-----END EXAMPLE KEY-----\n\nexists\n" in output
    assert "\n- username\n" in output
    assert root.kv.get("shop/db").data == {"password": "first", "server": KEY}
    assert root.kv.get("shop/config").data == {"db": {"port": 5432}, "hosts": ["a", "b"], "region": "eu"}
    with pytest.raises(errors.HoldfastError, match="cas"):
        root.kv.put("shop/config", {})
    assert root.kv.get("shop/text").data == {"notes": "line 1\nline 2\n", "password": "p$ss w!rd", "handle": "@shop"}
    root.kv.put("shop/db", {"password": "second"})
    metadata = root.logical.read("secret/metadata/shop/db").data
    assert metadata["max_versions"] == 50
    assert metadata["custom_metadata"] == {"owner": "payments"}
    assert [number for number, version in metadata["versions"].items() if version["deletion_time"]] == ["5"]


@pytest.mark.exhaustive
def test_mount_is_enabled_tuned_moved_and_disabled(shell: PageShell, root: Client) -> None:
    output = shell.run(read_blocks("secrets-engines/README.md"))
    assert re.search(r"shop/ .*version\W+2", output)
    assert re.search(rf"max_lease_ttl +{2160 * 3600}\n", output)
    assert not {"shop/", "store/"} & set(root.logical.read("sys/mounts").data)


@pytest.mark.exhaustive
def test_transit_rewraps_verifies_and_deletes(shell: PageShell, root: Client) -> None:
    output = shell.run(read_blocks("secrets-engines/transit.md"))
    assert re.search(r"(?s)4111 1111 1111 1111\n.*vault:v2:.*truevault:v1:", output)
    assert root.logical.list("transit/keys").data["keys"] == ["orders", "releases"]


@pytest.mark.exhaustive
@pytest.mark.requires("openssl")
def test_pki_certificates_have_the_requested_names_and_usage(shell: PageShell) -> None:
    issuer = "$(holdfast read -field=issuer_id root/issuer/default)"
    values = {"-out app.p12": "-out app.p12 -passout pass:", "ISSUER_ID": issuer}
    output = shell.run(read_blocks("secrets-engines/pki.md", values))
    shell.run(f"openssl x509 -in one-year.crt -checkend {364 * 86400}")
    verify = "openssl verify -CAfile root.crt -untrusted chain.pem -verify_hostname app.example.com"
    shell.run(f"{verify} app.crt\n{verify} -verify_ip 10.0.0.5 site.crt")
    assert pkcs12.load_pkcs12((shell.home / "app.p12").read_bytes(), b"").key
    (serial,) = re.findall(r"(?m)^([0-9a-f:]+) +ann\.clients\.example\.com ", output)
    client = x509.load_pem_x509_certificate(shell.run(f"holdfast read -field=certificate pki/cert/{serial}").encode())
    usages = client.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usages) == [ExtendedKeyUsageOID.CLIENT_AUTH]


@pytest.mark.exhaustive
def test_approle_secret_id_is_replaced_and_restricted(shell: PageShell, root: Client) -> None:
    role = "auth/approle/role/jenkins"
    root.logical.write("sys/auth/approle", {"type": "approle"})
    root.logical.write(role, {"token_policies": "ci"})
    old, kept = (root.logical.write(f"{role}/secret-id").data for _ in range(2))
    script = read_blocks("auth-methods/approle.md", {"OLD_ACCESSOR": old["secret_id_accessor"]})
    assert re.search(rf"secret_id_accessor +{kept['secret_id_accessor']}", shell.run(script, stdin=kept["secret_id"]))
    assert old["secret_id_accessor"] not in root.logical.list(f"{role}/secret-id").data["keys"]
    login = {"role_id": root.logical.read(f"{role}/role-id").data["role_id"], "secret_id": kept["secret_id"]}
    with pytest.raises(errors.HoldfastError, match="not allowed from this address"):
        root.logical.write("auth/approle/login", login)


@pytest.mark.exhaustive
def test_jenkins_step_gets_the_key_and_logs_no_credential(shell: PageShell, root: Client) -> None:
    section = read_page("auth-methods/approle").partition("## Read secrets in Jenkins")[2].partition("\n## ")[0]
    setup, step = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    root.kv.put("shop/deploy", {"api_key": KEY})
    root.logical.write("sys/auth/approle", {"type": "approle"})
    root.logical.write("sys/policies/acl/ci", {"policy": 'path "secret/data/shop/deploy" { capabilities = ["read"] }'})
    role_id, secret_id = shell.run(setup.replace("\n", "; echo\n")).split()[-2:]
    del shell.environment["HOLDFAST_TOKEN"]
    shell.environment |= {"ROLE_ID": role_id, "SECRET_ID": secret_id}
    (shell.home / "deploy.sh").write_text('#!/bin/sh\nprintf %s "$API_KEY" > deployed\n')
    (shell.home / "deploy.sh").chmod(0o755)
    assert shell.run("sh -xe 2>&1", stdin=step) == "+ set +x\n", "Jenkins runs a step with these options"
    assert (shell.home / "deployed").read_bytes() == KEY.encode()


@pytest.mark.exhaustive
def test_user_logs_in_at_a_custom_path(shell: PageShell) -> None:
    password = shlex.quote(f"password={PASSWORD}")
    passwords = {"password=-": password, "username=bob": f"username=bob {password}"}
    shell.run(read_blocks("auth-methods/README.md", passwords))
    del shell.environment["HOLDFAST_TOKEN"]
    assert shell.run("holdfast token lookup -field=display_name") == "contractors-bob"


@pytest.mark.exhaustive
@pytest.mark.parametrize("others", [0, 1])
def test_group_gains_a_member_and_keeps_the_others(shell: PageShell, root: Client, others: int) -> None:
    ann, bob = (root.logical.write("identity/entity", {"name": name}).data["id"] for name in ("ann", "bob"))
    members = [bob] * others
    root.logical.write("identity/group", {"name": "web", "member_entity_ids": members})
    shell.run(read_blocks("concepts/identity.md"))
    assert set(root.logical.read("identity/group/name/web").data["member_entity_ids"]) == {ann, *members}


@pytest.mark.exhaustive
def test_parent_policy_reads_a_secret_of_a_namespace(shell: PageShell, running: Running, root: Client) -> None:
    root.logical.write("sys/namespaces/team")
    root.logical.write("team/sys/mounts/kv", {"type": "kv", "options": {"version": "2"}})
    root.logical.write("team/kv/data/shared/db", {"data": {"password": "first"}})
    assert "team/" in shell.run(read_blocks("concepts/namespaces.md"))
    token = root.logical.write("auth/token/create", {"policies": "team-shared"}).auth["client_token"]
    with running.client(token=token) as reader:
        assert reader.logical.read("team/kv/data/shared/db").data["data"] == {"password": "first"}


@pytest.mark.exhaustive
def test_audit_hash_is_in_the_log_and_the_device_is_disabled(shell: PageShell, root: Client) -> None:
    log = shell.home / "audit.log"
    root.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": str(log)}})
    root.logical.write("sys/mounts/pki", {"type": "pki"})
    root.kv.put("shop/db", {"password": PASSWORD})
    assert shell.run(read_blocks("operations/audit.md"), stdin=PASSWORD).split()[0] in log.read_text()
    assert not root.logical.read("sys/audit").data


@pytest.mark.exhaustive
def test_variables_connect_the_cli(shell: PageShell, running: Running) -> None:
    del shell.environment["HOLDFAST_ADDR"], shell.environment["HOLDFAST_CACERT"]
    cluster = {"https://holdfast.example.com:8200": shell.url, "ca.crt": str(running.cluster.ca_file)}
    assert re.search(r"\nVersion +(\S+)\nHoldfast v\1\n", shell.run(read_blocks("reference/cli.md", cluster)))


@pytest.mark.exhaustive
def test_agent_template_renders_every_key(shell: PageShell, root: Client) -> None:
    root.kv.put("app/db", {"user": "shop", "password": PASSWORD})
    (shell.home / "agent.hcl").write_text(read_blocks("reference/agent.md", {"/run/app": str(shell.home)}))
    shell.run("holdfast agent -config=agent.hcl -exit-after-auth")
    assert (shell.home / "db.properties").read_text() == f"password={PASSWORD}\nuser=shop\n"


@pytest.mark.parametrize(
    ("message", "path", "body"),
    [
        ("no handler for route", "absent/x", None),
        ("the mount has no such path", "auth/ops/absent", None),
        ("path is already in use", "sys/auth/ops", {"type": "userpass"}),
        ("Invalid path for a versioned K/V secrets engine", "secret/x", None),
        ("no data provided", "secret/data/x", {"key": "value"}),
        ("check-and-set parameter did not match", "secret/data/x", {"data": {}, "options": {"cas": 7}}),
        ("no mount that is visible to the token serves this path", "sys/internal/ui/mounts/absent", None),
        ("wrapping token is not valid or does not exist", "sys/wrapping/unwrap", {"token": "used"}),
    ],
)
@pytest.mark.exhaustive
def test_troubleshooting_quotes_the_error(
    shell: PageShell, running: Running, message: str, path: str, body: object
) -> None:
    options = {"headers": {"X-Vault-Token": shell.environment["HOLDFAST_TOKEN"]}, "json": body}
    method = "POST" if body else "GET"
    response = requests.request(method, f"{shell.url}/v1/{path}", verify=running.cluster.ca_file, timeout=60, **options)
    assert message in response.text
    assert f"`{message}" in (DOCS / "operations/troubleshooting.md").read_text()
