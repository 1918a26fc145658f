"""An import of unusual objects from Vault: constrained CAs, long texts, ignored rules and the default issuer."""

import contextlib
import ipaddress
import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import requests
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.inputs.client_certificates import DAY, Authority, CertificateWithKey, name
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import eventually, running_cluster
from support.vault.vault_snapshots import Api, raft_vault

from holdfast.client.local.node import LOOPBACK, free_ports
from holdfast.common.descriptions import DESCRIPTION_BYTES_MAX, DISPLAY_NAME_BYTES_MAX
from holdfast.common.tls import client_context

pytestmark = pytest.mark.slow

DOMAINS = ("example.org", ".example.org", "B.A.Example.org")
HOSTS = ("example.org", "a.example.org", "b.a.example.org", "anexample.org")
NAMES: dict[Any, tuple[tuple[Any, ...], tuple[Any, ...]]] = {
    x509.DNSName: (DOMAINS, (*HOSTS, "*.example.org")),
    x509.RFC822Name: ((*DOMAINS, "ada@example.org"), (*(f"ada@{host}" for host in HOSTS), "ADA@example.org")),
    x509.UniformResourceIdentifier: (
        (*DOMAINS, "spiffe://example.org"),
        (*(f"spiffe://{host}/web" for host in HOSTS), "https://example.org:1/", "https://10.0.0.1/", "urn:example:a"),
    ),
    x509.IPAddress: (
        tuple(map(ipaddress.ip_network, ("10.0.0.0/8", "fd00::/8"))),
        tuple(map(ipaddress.ip_address, ("10.0.0.1", "192.0.2.1", "fd00::1"))),
    ),
    x509.DirectoryName: ((name("other"),), ()),
}
"""For each type of name, the forms of constraint and the names of clients."""

BLANK_TEXTS = (",", " ")
BLANK_ROLES_CA = Authority("blank")

CA = x509.BasicConstraints(ca=True, path_length=None)
OTHER_CONSTRAINTS = (
    *(x509.BasicConstraints(ca=True, path_length=length) for length in (0, 1)),
    *(x509.ExtendedKeyUsage([usage]) for usage in (ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH)),
    x509.KeyUsage(True, *[False] * 8),
    x509.PolicyConstraints(None, 0),
    x509.PolicyConstraints(0, None),
    x509.InhibitAnyPolicy(0),
    x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier("1.2.3"), None)]),
    x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), b"\5\0"),
)
LONG = "é" * DESCRIPTION_BYTES_MAX


class Login(NamedTuple):
    role: str
    case: str
    client: CertificateWithKey


class Imported(NamedTuple):
    vault: Api
    vault_tls_url: str
    cluster: Api
    ca_file: Path
    findings: list[dict[str, str]]
    logins: list[Login]
    token: str

    def reasons(self, object_name: str) -> str:
        return " ".join(finding["reason"] for finding in self.findings if finding["name"] == object_name)


def create_ca(constraint: x509.ExtensionType, above: Authority | None) -> Authority:
    """Return a CA with a critical extension."""
    ca = Authority("constrained")
    key = ec.generate_private_key(ec.SECP256R1())
    issuer = (above or ca).held.certificate.subject
    builder = x509.CertificateBuilder(issuer, name("constrained"), key.public_key(), 1, ca.now - DAY, ca.now + DAY)
    for extension in {CA.oid: CA, constraint.oid: constraint}.values():
        builder = builder.add_extension(extension, critical=True)
    certificate = builder.sign(above.held.key if above else key, hashes.SHA256())
    ca.held = CertificateWithKey(certificate, key, above.held.chain if above else ())
    return ca


def write_cert_roles(vault: Api) -> Iterator[Login]:
    """Write a role for each constraint, on a root and on an intermediate CA, and yield the logins to compare."""
    cases: list[tuple[x509.ExtensionType, list[x509.GeneralName]]] = [(other, []) for other in OTHER_CONSTRAINTS]
    for kind, (subtrees, values) in NAMES.items():
        for subtree in subtrees:
            cases.append((x509.NameConstraints([kind(subtree)], None), [*map(kind, values)]))
            cases.append((x509.NameConstraints(None, [kind(subtree)]), [*map(kind, values)]))
    for number, ((constraint, names), root) in enumerate(itertools.product(cases, (None, Authority("root")))):
        ca = create_ca(constraint, root)
        role = f"role-{number}"
        vault.write(f"auth/cert/certs/{role}", certificate=(root or ca).pem)
        yield Login(role, f"{constraint} above another CA", Authority("lower", above=ca).issue())
        for client_name in (*names, x509.DNSName("other.test")):
            yield Login(role, f"{constraint} for {client_name}", ca.issue(names=[client_name]))


def write_other_objects(vault: Api) -> None:
    for path, description in (("long", LONG[:1500]), ("too-long", LONG)):
        vault.write(f"sys/mounts/{path}", type="kv", description=description)
        vault.write(f"{path}/app", description=LONG)
    vault.write("sys/auth/token/tune", description=LONG)
    vault.write("sys/audit/long", type="file", description=LONG, options={"file_path": "stdout"})
    vault.write("identity/oidc/scope/long", description=LONG)
    vault.write("auth/cert/certs/long", certificate=Authority().pem, display_name=LONG)
    vault.write("sys/policies/acl/mfa", policy='path "a" {\n capabilities = ["read"]\n mfa_methods = ["totp"]\n}')
    vault.write("identity/oidc/key/workload", algorithm="ES256")
    vault.write("identity/oidc/role/workload", key="workload")


def write_blank_lists(vault: Api, authority: Authority) -> None:
    """Write the roles whose blank list Vault stores, and for which it then grants nothing."""
    unused = f"http://{LOOPBACK}:1"
    for type_ in ("aws", "ssh"):
        vault.write(f"sys/mounts/{type_}", type=type_)
    vault.write("aws/config/root", access_key="AKIA", secret_key="key", iam_endpoint=unused, sts_endpoint=unused)
    vault.write("ssh/config/ca", key_type="ed25519")
    assumed = {"credential_type": "assumed_role", "role_arns": ["arn:aws:iam::111122223333:role/admin"]}
    signing = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "app", "default_user": "app"}
    vault.write("auth/cert/certs/unconstrained", certificate=authority.pem)
    for number, blank in enumerate(BLANK_TEXTS):
        vault.write(f"auth/cert/certs/blank-{number}", certificate=authority.pem, allowed_common_names=blank)
        vault.write(f"aws/roles/blank-{number}", **assumed, policy_arns=blank)
        vault.write(f"ssh/roles/blank-{number}", **signing, allowed_critical_options=blank)


@pytest.fixture(scope="module")
def imported(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Imported]:
    directory = tmp_path_factory.mktemp("boundaries")
    authority = Authority()
    server = authority.issue(names=[x509.IPAddress(ipaddress.ip_address(LOOPBACK))])
    (pem := directory / "server.pem").write_text(server.pem + server.key_pem)
    address = f"{LOOPBACK}:{free_ports(1)[0]}"
    listener = f'''listener "tcp" {{
        address = "{address}"
        cluster_address = "{LOOPBACK}:0"
        tls_cert_file = "{pem}"
        tls_key_file = "{pem}"
    }}'''
    with (
        running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)) as running,
        raft_vault(settings=listener) as vault,
        contextlib.closing(Api.of_cluster(running)) as cluster,
    ):
        vault.write("sys/auth/cert", type="cert")
        logins = list(write_cert_roles(vault))
        write_other_objects(vault)
        write_blank_lists(vault, BLANK_ROLES_CA)
        token = vault.write("auth/token/create", display_name="a" * 5000, ttl="1h")["auth"]["client_token"]
        snapshot = vault.save_snapshot(directory / "vault.snap")
        report = Holdfast(running).json(f"migrate vault-snapshot {snapshot}", stdin="\n".join(vault.keys[1:]))
        (ca_file := directory / "ca.pem").write_text(authority.pem + running.cluster.ca_file.read_text())
        yield Imported(vault, f"https://{address}", cluster, ca_file, report["findings"], logins, token)


def logs_in(imported: Imported, url: str, login: Login) -> bool:
    file = imported.ca_file.with_name("client.pem")
    file.write_text("".join(login.client.chain) + login.client.key_pem)
    with requests.Session() as http:
        http.trust_env = False
        adapter = http.get_adapter(url)
        adapter.init_poolmanager(1, 1, ssl_context=client_context())  # Python's default rejects the test's loose CA
        options = {"cert": str(file), "verify": str(imported.ca_file), "timeout": 60}
        return http.post(f"{url}/v1/auth/cert/login", json={"name": login.role}, **options).ok


@pytest.mark.parametrize("step", [7, pytest.param(1, marks=pytest.mark.exhaustive)])
def test_login_below_a_constrained_ca_is_decided_as_in_vault_or_the_ca_is_reported(
    imported: Imported, step: int
) -> None:
    eventually(lambda: logs_in(imported, imported.cluster.url, imported.logins[1]), "the node asks for certificates")
    outcomes = set()
    problems = []
    for login in imported.logins[::step]:
        in_vault = logs_in(imported, imported.vault_tls_url, login)
        outcomes.add(in_vault)
        is_reported = "verifies no login" in imported.reasons(f"auth/cert/{login.role}")
        if logs_in(imported, imported.cluster.url, login) != (in_vault and not is_reported):
            problems.append(f"{login.role}, {login.case}: {in_vault=}, {is_reported=}")
    assert not problems, "\n".join(problems)
    assert outcomes == {True, False}


def test_long_description_or_display_name_costs_no_object(imported: Imported) -> None:
    cluster = imported.cluster
    shortened = LONG[: DESCRIPTION_BYTES_MAX // 2]
    assert cluster.read("sys/mounts/long")["description"] == LONG[:1500]
    assert cluster.read("too-long/app") == {"description": LONG}
    for path in ("sys/mounts/too-long", "sys/auth/token/tune", "identity/oidc/scope/long"):
        assert cluster.read(path)["description"] == shortened
    assert cluster.read("sys/audit")["long/"]["description"] == shortened
    for data in (cluster.read("auth/cert/certs/long"), cluster.read("auth/token/lookup-self", token=imported.token)):
        assert len(data["display_name"].encode()) == DISPLAY_NAME_BYTES_MAX
    assert sum("was shortened" in finding["reason"] for finding in imported.findings) == 6


@pytest.mark.parametrize("role", [f"blank-{number}" for number in range(len(BLANK_TEXTS))])
def test_role_with_a_blank_list_still_grants_nothing(imported: Imported, role: str) -> None:
    cluster, client = imported.cluster, BLANK_ROLES_CA.issue()
    eventually(lambda: logs_in(imported, cluster.url, Login("unconstrained", "", client)), "the control logs in")
    assert cluster.read(f"auth/cert/certs/{role}")["allowed_common_names"]
    assert not logs_in(imported, cluster.url, Login(role, "", client))
    assert "only blank entries" in cluster.request("POST", f"aws/sts/{role}").text
    assert cluster.write(f"ssh/issue/{role}", key_type="ed25519")
    forced = {"key_type": "ed25519", "critical_options": {"force-command": "sh"}}
    assert "not on allowed list" in cluster.request("POST", f"ssh/issue/{role}", forced).text


def test_rule_that_vault_ignored_is_reported(imported: Imported) -> None:
    assert "Holdfast enforces mfa_methods" in imported.reasons("mfa")


def test_default_issuer_stays_until_it_is_reset(imported: Imported) -> None:
    cluster = imported.cluster

    def issuers(api: Api) -> list[str]:
        paths = ("identity/oidc", "identity/oidc/provider/default")
        return [api.call("GET", f"{path}/.well-known/openid-configuration")["issuer"] for path in paths]

    assert issuers(cluster) == issuers(imported.vault)
    assert cluster.read("identity/oidc/config") == {"issuer": ""}
    cluster.write("identity/oidc/config", issuer="")
    assert all(issuer.startswith(cluster.url) for issuer in issuers(cluster))
