"""A rollback to a target that lacks parameters, as OpenBao does: real Vault behind a proxy that hides them."""

import contextlib
import copy
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest
import requests
from cryptography import x509
from support.processes.running import running_cluster
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.client.local.node import LOOPBACK
from holdfast.server.rollback.report import Report

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

HIDDEN = {
    # Not in OpenBao's source.
    "config/crl": {"max_crl_entries"},
    "config/acme": {"max_ttl"},
    "config/auto-tidy": {
        *("min_startup_backoff_duration", "max_startup_backoff_duration", "revocation_queue_safety_buffer"),
        *("tidy_cert_metadata", "tidy_cmpv2_nonce_store", "tidy_cross_cluster_revoked_certs", "tidy_revocation_queue"),
    },
    "roles/": {"serial_number_source"},
    # A feature, a default that only a read reveals, and restrictions whose value is false.
    "/": {"delta_crl_distribution_points", "ocsp_expiry", "allow_wildcard_certificates", "allow_empty_principals"},
}
ROLES = {
    "plain": {},
    "no-serials": {"serial_number_source": "json"},
    "csr-serials": {"allowed_serial_numbers": "*"},
    "json-serials": {"serial_number_source": "json", "allowed_serial_numbers": "*"},
    "no-wildcards": {"allow_wildcard_certificates": False},
}

Returned = tuple[RaftVault, Report]


@contextlib.contextmanager
def hide_parameters(vault: RaftVault) -> Iterator[RaftVault]:
    """Yield a Vault whose requests, responses and OpenAPI documents lack the hidden parameters."""

    class Handler(BaseHTTPRequestHandler):
        def forward(self) -> None:
            hidden = {name for part, names in HIDDEN.items() if part in self.path for name in names}

            def parse(body: bytes) -> Any:
                return json.loads(body or b"{}", object_hook=lambda data: {n: data[n] for n in data.keys() - hidden})

            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            is_ocsp = self.path.endswith("/ocsp")
            with contextlib.closing(Api(vault.url, vault.token)) as api:
                path = self.path.removeprefix("/v1/")
                if is_ocsp:
                    with requests.Session() as session:
                        session.trust_env = False
                        response = session.post(vault.url + self.path, body, headers=dict(self.headers))
                else:
                    response = api.request(self.command, path, parse(body) or None)
            body = response.content
            if body and not is_ocsp:
                body = json.dumps(parse(body)).encode()
            self.send_response_only(response.status_code)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Connection", "close")
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_POST = do_DELETE = forward  # noqa: N815

    with ThreadingHTTPServer((LOOPBACK, 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        proxied = copy.copy(vault)
        proxied.url = f"http://{LOOPBACK}:{server.server_port}"
        try:
            yield proxied
        finally:
            server.shutdown()


def fill(cluster: Api) -> None:
    for mount, acme in {"pki": {}, "short": {"max_ttl": "1h"}, "off": {"max_ttl": "1h", "enabled": False}}.items():
        cluster.write(f"sys/mounts/{mount}", type="pki")
        cluster.write(f"{mount}/root/generate/internal", common_name="Root", key_type="ec", ttl="700h")
        cluster.write(f"{mount}/config/cluster", path=f"https://vault.example/v1/{mount}")
        cluster.write(f"{mount}/config/acme", **{"enabled": True, **acme})
    for name, parameters in ROLES.items():
        cluster.write(f"pki/roles/{name}", allow_any_name=True, key_type="ec", ttl="1h", **parameters)
    cluster.write("short/roles/plain", allow_any_name=True, key_type="ec", ttl="1h")
    usages = {"server_flag": False, "client_flag": False, "ext_key_usage": "client_auth"}
    cluster.write("pki/roles/clients", allow_any_name=True, key_type="ec", ttl="1h", **usages)
    cluster.write("pki/config/crl", max_crl_entries=5)
    urls = {f"{kind}crl_distribution_points": "https://crl.example" for kind in ("", "delta_")}
    cluster.write("pki/issuer/default", **urls)
    cluster.write("sys/mounts/strict", type="pki")
    cluster.write("strict/config/crl", ocsp_expiry="1m")
    cluster.write("sys/mounts/ssh", type="ssh")
    for name, allows in {"anyone": True, "named": False}.items():
        cluster.write(f"ssh/roles/{name}", key_type="ca", allow_user_certificates=True, allow_empty_principals=allows)
    cluster.write("ssh/config/ca", key_type="ed25519")
    cluster.write("ssh/issuers/import/next", key_type="ed25519")
    cluster.write(
        "ssh/roles/next", key_type="ca", allow_user_certificates=True, allow_empty_principals=True, issuer_ref="next"
    )
    cluster.write("sys/policies/acl/everything", policy='path "*" { capabilities = ["read", "update"] }')


@pytest.fixture(scope="module")
def returned(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Returned]:
    with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
        fill(cluster)
        saved = SavedCluster.of(running, tmp_path_factory.mktemp("rollback") / "final.hfsnap")
    with raft_vault() as vault, hide_parameters(vault) as target:
        yield vault, saved.run(target, is_empty=True, accepted=["paths-without-a-token:strict/"])


def status(vault: RaftVault, method: str, path: str) -> int:
    token = vault.write("auth/token/create", policies=["everything"])["auth"]["client_token"]
    return vault.request(method, path, {"common_name": "web.example"}, token=token).status_code


def test_only_values_that_make_a_difference_are_reported(returned: Returned) -> None:
    _, report = returned
    found = {
        item.name.partition("/issuer/")[0]: item.severity for item in report.findings if "no parameter" in item.reason
    }
    withheld = (
        "pki/roles/json-serials",
        "pki/roles/no-wildcards",
        "short/config/acme",
        "strict/",
        "ssh/roles/named",
        "ssh/roles/next",
    )
    assert found == {"pki": "not_carried", **dict.fromkeys(withheld, "withheld")}
    assert report.exit_code == 4, report.as_text()


def test_roles_without_a_lost_restriction_issue_certificates(returned: Returned) -> None:
    vault, _ = returned
    assert [name for name in ROLES if status(vault, "POST", f"pki/issue/{name}") == 200] == list(ROLES)[:3]
    assert vault.list("ssh/roles") == ["anyone"]


def test_a_usage_that_vault_would_ignore_still_restricts_certificates(returned: Returned) -> None:
    issued = returned[0].write("pki/issue/clients", common_name="web.example")["data"]
    extensions = x509.load_pem_x509_certificate(issued["certificate"].encode()).extensions
    usages = extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usages) == [x509.ExtendedKeyUsageOID.CLIENT_AUTH]


def test_a_further_ssh_issuer_is_reported(returned: Returned) -> None:
    _, report = returned
    assert [item.severity for item in report.findings if item.name.startswith("ssh/issuer/")] == ["not_carried"]


def test_a_lost_acme_limit_disables_only_acme(returned: Returned) -> None:
    vault, _ = returned
    assert [vault.read(f"{mount}/config/acme")["enabled"] for mount in ("pki", "short")] == [True, False]
    assert status(vault, "POST", "short/issue/plain") == 200


def test_a_lost_setting_denies_its_engine(returned: Returned) -> None:
    assert [status(returned[0], "GET", f"{mount}/config/crl") for mount in ("off", "strict")] == [200, 403]
