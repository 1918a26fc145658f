"""A real ACME client (lego) obtains certificates with HTTP and DNS challenges on loopback."""

import os
import secrets
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import hvac
import pytest
from cryptography import x509
from support.clients.hvac_clients import hvac_client
from support.fakes.dns_server import DnsServer
from support.processes.http_node import Node
from support.processes.running import Running, eventually
from support.pytest_plugins.prerequisites import require


@dataclass
class Lego:
    """Runs lego. directory: the ACME directory URL; required, because the default is a public CA."""

    directory: str
    folder: Path
    ca_file: Path
    names: DnsServer

    def __call__(self, *arguments: str, domain: str, **environment: str) -> str:
        assert self.directory.startswith("https://127.0.0.1:")
        program = require("lego")
        command = [
            program, "--server", self.directory, "--accept-tos", "--email", "ada@example.com", "--path",
            str(self.folder), "--domains", domain, "--dns.resolvers", self.names.address, *arguments,
        ]  # fmt: skip
        # The folder is its home, too: it reads and writes nothing elsewhere.
        known = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "LEGO_CA_CERTIFICATES": str(self.ca_file)}
        done = subprocess.run(command, env={**known, **environment}, capture_output=True, text=True, timeout=90)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def certificate(self, domain: str) -> x509.Certificate:
        text = (self.folder / "certificates" / f"{domain.replace('*', '_')}.crt").read_bytes()
        first, *above = x509.load_pem_x509_certificates(text)
        first.verify_directly_issued_by(above[0])
        return first


@pytest.fixture(scope="module")
def names() -> Iterator[DnsServer]:
    with DnsServer() as server:
        yield server


@pytest.fixture(scope="module")
def client(running: Running, names: DnsServer) -> hvac.Client:
    """A mount whose role `web` allows example.com and its subdomains."""
    client = hvac_client(running, running.cluster.nodes[-1])
    client.sys.enable_secrets_engine("pki", path="pki")
    client.write("pki/root/generate/internal", common_name="Example Root", key_type="ec", ttl="700h")
    role = {"allowed_domains": "example.com", "allow_subdomains": True, "key_type": "ec", "ttl": "24h"}
    client.write_data("pki/roles/web", data=role)
    client.write_data("pki/config/cluster", data={"path": f"{client.url}/v1/pki"})
    client.write_data(
        "pki/config/acme", data={"enabled": True, "dns_resolver": names.address, "allowed_addresses": "127.0.0.0/8"}
    )
    return client


@pytest.fixture
def lego(client: hvac.Client, running: Running, names: DnsServer, tmp_path: Path) -> Lego:
    return Lego(f"{client.url}/v1/pki/roles/web/acme/directory", tmp_path, running.cluster.ca_file.resolve(), names)


@pytest.mark.requires("root")
def test_eab_account_issues_certificate_by_http_challenge_and_revokes_it(lego: Lego, client: hvac.Client) -> None:
    # Port 80, as RFC 8555 requires, on an otherwise unused loopback address.
    address = "127." + ".".join(str(1 + secrets.randbelow(250)) for _ in range(3))
    lego.names.records["www.example.com", "A"] = [address]
    by_http = ("--http", "--http.port", f"{address}:80")
    bound = client.write("pki/roles/web/acme/new-eab")["data"]
    lego(*by_http, "--eab", "--kid", bound["id"], "--hmac", bound["key"], "run", domain="www.example.com")
    assert client.list("pki/eab") is None, "an account has used it"
    made = lego.certificate("www.example.com")
    names = made.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["www.example.com"]
    lego("revoke", domain="www.example.com")
    serial = made.serial_number.to_bytes(20).lstrip(b"\0").hex(":")
    assert serial in client.list("pki/certs/revoked")["data"]["keys"]


def test_wildcard_certificate_is_issued_by_dns_challenge(lego: Lego) -> None:
    script, said = lego.folder / "publish", lego.folder / "said"
    script.write_text(f'#!/bin/sh\necho "$1 $2 $3" >> {said}\n')
    script.chmod(0o700)
    lego.names.records["example.com", "SOA"] = ["ns.example.com. ada.example.com. 1 60 60 60 5"]
    lego.names.published = said
    lego("--dns", "exec", "--dns.disable-cp", "run", domain="*.example.com", EXEC_PATH=str(script))
    made = lego.certificate("*.example.com")
    assert made.extensions.get_extension_for_class(x509.SubjectAlternativeName).value.get_values_for_type(
        x509.DNSName
    ) == ["*.example.com"]


@pytest.mark.slow
@pytest.mark.requires("root")
def test_lego_renews_in_two_regions_before_and_after_a_promotion(names: DnsServer, tmp_path: Path) -> None:
    domain = "regions.example.com"
    address = "127." + ".".join(str(1 + secrets.randbelow(250)) for _ in range(3))
    names.records[domain, "A"] = [address]
    serials = set()

    def obtain(node: Node, *command: str) -> None:
        url = f"https://127.0.0.1:{node.port}/v1/pki/acme/"
        assert node.read("pki/acme/directory")["newOrder"].startswith(url)
        lego = Lego(f"{url}directory", node.root, Path(node.ca), names)
        lego("--http", "--http.port", f"{address}:80", *command, domain=domain)
        serials.add(lego.certificate(domain).serial_number)

    def accepts_writes(node: Node) -> bool:
        return node.accepts("POST", "/v1/pki/roles/probe", {})

    renew = ("renew", "--no-random-sleep")
    with Node(tmp_path / "london", vault_mode=False) as london, Node(tmp_path / "paris", vault_mode=False) as paris:
        london.write("sys/mounts/pki", type="pki")
        london.write("pki/root/generate/internal", common_name="Example Root", key_type="ec", ttl="600h")
        london.ok("POST", "/v1/pki/config/cluster", {"path": f"https://127.0.0.1:{london.port}/v1/pki"})
        london.write("pki/config/acme", enabled=True, dns_resolver=names.address, allowed_addresses="127.0.0.0/8")
        obtain(london, "run")
        london.run("operator", "replication", "enable-primary")
        token = london.run("operator", "replication", "secondary-token", "-performance", "paris")
        paris.run("operator", "replication", "enable-secondary", "-performance", "-", stdin=token)
        eventually(lambda: accepts_writes(paris), "paris follows")
        paris.ok("POST", "/v1/pki/config/cluster", {"path": f"https://127.0.0.1:{paris.port}/v1/pki"})
        obtain(paris, "run")
        for node in (london, paris):
            obtain(node, *renew)
        paris.run("operator", "replication", "promote", "-performance")
        # Until london learns of the promotion, it accepts writes as the primary.
        eventually(lambda: london.read("sys/replication/performance/status")["mode"] == "secondary", "london yields")
        eventually(lambda: accepts_writes(paris) and accepts_writes(london), "london follows")
        for node in (london, paris):
            obtain(node, *renew)
    assert len(serials) == 6
