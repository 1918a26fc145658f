"""Random histories of CAs with stored and HSM keys, on real nodes, through a leader kill, a restore and a promotion.

OpenSSL judges the chain, the CRL and the OCSP response of each node, and `pkcs11-tool` the keys in the token.
"""

import base64
import random
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import requests
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_ssh_public_identity
from support.node.managed_keys import ECDSA, KEYS, RSA, run_pkcs11_tool
from support.node.pki import WEB, crl_number
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configured, eventually, running_cluster
from support.seeds import select_seeds
from support.servers.softhsm import PIN, SoftHsm, make_softhsm

from holdfast.client.local import LocalCluster, LocalNode

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("softhsm2", "pkcs11-tool", "openssl")]

PERFORMANCE = "sys/replication/performance"
STEPS = 8


@dataclass
class History:
    """The requests, and a model of their results."""

    running: Running
    softhsm: SoftHsm
    folder: Path
    draw: random.Random
    issuers: dict[str, str] = field(default_factory=dict)
    """The certificates, by name. "root" has signed the others."""
    leaves: dict[str, str] = field(default_factory=dict)
    """The name of each certificate's issuer."""
    revoked: set[str] = field(default_factory=set)
    adopted: set[str] = field(default_factory=set)
    """The issuers that only sign CRLs and OCSP responses."""
    labels: list[str] = field(default_factory=list)
    crl_numbers: dict[str, int] = field(default_factory=dict)

    def write(self, path: str, /, **data: Any) -> Any:
        with self.running.client() as client:
            return client.logical.write(path, data).data

    def read(self, path: str) -> Any:
        with self.running.client() as client:
            return client.logical.read(path).data

    def add_managed_key(self) -> dict[str, str]:
        label = f"ca-{len(self.labels)}"
        self.labels.append(label)
        if self.draw.random() < 0.5:
            kind = self.draw.choice(("rsa:2048", "EC:secp384r1"))
            run_pkcs11_tool(
                self.softhsm, "--keypairgen", "--key-type", kind, "--label", label, "--id", label.encode().hex()
            )
            self.write(f"{KEYS}/{label}", key_label=label, any_mount=True)
        else:
            kind = self.draw.choice((ECDSA, RSA))
            self.write(f"{KEYS}/{label}", key_label=label, any_mount=True, allow_generate_key=True, **kind)
        return {"managed_key_name": label}

    def begin(self) -> None:
        self.write("sys/mounts/pki", type="pki", config={"max_lease_ttl": "87600h"})
        root = self.write(
            "pki/root/generate/kms", common_name="Root", issuer_name="root", ttl="87600h", **self.add_managed_key()
        )
        self.issuers["root"] = root["certificate"]
        self.write("pki/roles/r", **WEB, ttl="24h")
        self.write("sys/mounts/ssh", type="ssh")
        self.write("ssh/config/ca", **self.add_managed_key())
        self.write("ssh/roles/r", key_type="ca", allow_user_certificates=True, allowed_users="ann", default_user="ann")
        self.add_intermediate(is_managed=False)

    def add_intermediate(self, *, is_managed: bool) -> None:
        name = f"issuing-{self.draw.getrandbits(32)}"
        kind, key = ("kms", self.add_managed_key()) if is_managed else ("internal", {"key_type": "ec"})
        csr = self.write(f"pki/intermediate/generate/{kind}", common_name=name, **key)["csr"]
        certificate = self.write("pki/issuer/root/sign-intermediate", csr=csr, ttl="8760h")["certificate"]
        [issuer_id] = self.write("pki/intermediate/set-signed", certificate=certificate)["imported_issuers"]
        self.write(f"pki/issuer/{issuer_id}", issuer_name=name)
        self.issuers[name] = certificate

    def run(self) -> None:
        """Add an issuer with a managed key, issue and revoke certificates, and check every node."""
        self.add_intermediate(is_managed=True)
        issuing = [name for name in self.issuers if name not in self.adopted]
        for name in (*issuing, *self.draw.choices(issuing, k=STEPS)):
            self.leaves[self.write(f"pki/issuer/{name}/issue/r", common_name="a.example.com")["certificate"]] = name
        for leaf in self.draw.sample(list(self.leaves), STEPS // 2):
            self.write("pki/revoke", certificate=leaf)
            self.revoked.add(leaf)
        self.check()

    def check(self) -> None:
        for node in self.running.cluster.nodes:
            if node.running:
                self.check_node(node)

    def fetch(self, node: LocalNode, path: str) -> bytes:
        """Return the first successful response. A node may have no leader yet."""
        url = f"https://{node.api_address}/v1/{path}"
        ca_file = str(self.running.cluster.ca_file)
        return eventually(
            lambda: requests.get(url, verify=ca_file, timeout=60), f"{node.node_id} serves {path}"
        ).content

    def openssl(self, command: str) -> str:
        done = subprocess.run(["openssl", *command.split()], cwd=self.folder, capture_output=True, text=True)
        return done.stdout + done.stderr

    def check_node(self, node: LocalNode) -> None:
        (self.folder / "root").write_text(self.issuers["root"])
        for name, certificate in self.issuers.items():
            crl = self.fetch(node, f"pki/issuer/{name}/crl/pem")
            (self.folder / "crl").write_bytes(crl)
            (self.folder / "ca").write_text(certificate)
            for leaf in (leaf for leaf, issuer in self.leaves.items() if issuer == name):
                (self.folder / "leaf").write_text(leaf)
                verdict = self.openssl("verify -CAfile root -untrusted ca -crl_check -CRLfile crl leaf")
                assert ("certificate revoked" if leaf in self.revoked else "leaf: OK") in verdict
                self.openssl("ocsp -issuer ca -cert leaf -no_nonce -reqout request")
                request = base64.urlsafe_b64encode((self.folder / "request").read_bytes()).decode()
                (self.folder / "response").write_bytes(self.fetch(node, f"pki/ocsp/{request}"))
                verdict = self.openssl(
                    "ocsp -issuer ca -cert leaf -no_nonce -respin response -CAfile root -verify_other ca"
                )
                assert "Response verify OK" in verdict
                assert ("leaf: revoked" if leaf in self.revoked else "leaf: good") in verdict
            number = crl_number(x509.load_pem_x509_crl(crl))
            assert number >= self.crl_numbers.get(name, 0)
            self.crl_numbers[name] = number
        with self.running.client(node.api_address) as client:
            signed = client.logical.write("ssh/issue/r", {"key_type": "ed25519"}).data["signed_key"]
        load_ssh_public_identity(signed.encode()).verify_cert_signature()

    def restore(self) -> None:
        """Restore a snapshot that lacks an issuer, its registration and some revocations. Then repair that."""
        snapshot = str(self.folder / "backup.hfsnap")
        self.cli("operator", "raft", "snapshot", "save", snapshot)
        model = dict(self.issuers), dict(self.leaves), set(self.revoked)
        self.run()
        self.cli("operator", "raft", "snapshot", "restore", "-yes", snapshot)
        self.running.cluster.wait_serving()
        later = self.issuers, self.leaves, self.revoked
        self.issuers, self.leaves, self.revoked = model
        self.check()

        self.cli("operator", "raft", "snapshot", "repair", "-yes", "-adopt-keys", "-retire-revived")
        self.write(f"{KEYS}/again", key_label=self.labels[-1], any_mount=True)
        self.adopted = later[0].keys() - self.issuers.keys()
        self.issuers, self.leaves, self.revoked = later
        self.check()

    def cli(self, *arguments: str) -> None:
        environment = {
            "HOME": str(self.folder),
            "HOLDFAST_ADDR": ",".join(self.running.cluster.addresses),
            "HOLDFAST_CACERT": str(self.running.cluster.ca_file),
            "HOLDFAST_TOKEN": self.running.token,
        }
        command = [Path(sys.executable).with_name("holdfast"), *arguments]
        done = subprocess.run(command, env=environment, cwd=self.folder, capture_output=True, text=True, timeout=240)
        assert done.returncode == 0, done.stderr

    def promote(self, secondary: Running) -> None:
        self.write(f"{PERFORMANCE}/primary/enable")
        invitation = self.write(f"{PERFORMANCE}/primary/secondary-token", id="secondary")["token"]
        primary = self.running
        self.running = secondary
        self.write(f"{PERFORMANCE}/secondary/enable", token=invitation)
        eventually(lambda: self.read(f"{PERFORMANCE}/status").get("whole"), "the secondary has the primary's data")
        self.check()
        for node in primary.cluster.nodes:
            node.kill()
        self.write(f"{PERFORMANCE}/secondary/promote", force=True)
        self.check()


@pytest.mark.parametrize("seed", select_seeds(1))
def test_cas_survive_a_leader_kill_a_restore_and_a_promotion(seed: int, tmp_path: Path, monkeypatch) -> None:
    softhsm = make_softhsm(tmp_path / "hsm")
    for name, value in {**softhsm.environment, "HSM_PIN": PIN}.items():
        monkeypatch.setenv(name, value)

    def prepare(cluster: LocalCluster) -> None:
        extend_election_timeouts(cluster.nodes)
        configured(hsm={"module": softhsm.module, "token": softhsm.token, "pin_env": "HSM_PIN"})(cluster)

    with running_cluster(3, prepare) as primary, running_cluster(1, prepare) as secondary:
        history = History(primary, softhsm, tmp_path, random.Random(seed))
        history.begin()
        history.run()

        leader = primary.cluster.leader()
        leader.kill()
        history.check()
        history.run()
        primary.restart([leader])
        primary.cluster.wait_serving()

        history.restore()
        history.run()

        history.promote(secondary)
        history.run()

    keys = run_pkcs11_tool(softhsm, "--list-objects", "--type", "privkey")
    assert [keys.count(f"label:      {label}\n") for label in history.labels] == [1] * len(history.labels)
    assert keys.count("never extractable") == len(history.labels)
