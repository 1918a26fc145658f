"""Managed keys on real nodes, through an upgrade from 0.8.0, a promotion's dry run, and unsealing with the same HSM."""

import base64
import os
import ssl
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from support.node.managed_keys import ECDSA, KEYS, with_hsm
from support.processes.running import Running, configure, eventually, running_cluster
from support.released.clusters import extract_case, upgraded_cluster
from support.servers.softhsm import SoftHsm, make_softhsm

from holdfast.client import Client, errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.cluster.hsm.processes import WORKER

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

PERFORMANCE = "sys/replication/performance"
ROOT_CA = {"managed_key_name": "ca", "common_name": "Root", "ttl": "24h"}
FLOOD_THREADS = 24
FLOOD_REQUESTS_MAX = 2000


@pytest.fixture
def softhsm(tmp_path: Path) -> SoftHsm:
    return make_softhsm(tmp_path / "hsm")


def run_command(running: Running, *arguments: str) -> subprocess.CompletedProcess[str]:
    environment = {
        "HOME": str(running.cluster.directory),
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
    }
    command = [Path(sys.executable).with_name("holdfast"), *arguments]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)


def register(client: Client, name: str, label: str = "") -> None:
    client.logical.write(f"{KEYS}/{name}", {"key_label": label or name, "allow_generate_key": True, **ECDSA})


def create_ca(client: Client, label: str = "") -> x509.Certificate:
    register(client, "ca", label)
    client.logical.write("sys/mounts/pki", {"type": "pki", "config": {"allowed_managed_keys": ["ca"]}})
    pem = client.logical.write("pki/root/generate/kms", ROOT_CA).data["certificate"]
    return x509.load_pem_x509_certificate(pem.encode())


def restart(running: Running) -> None:
    running.kill_and_start()
    eventually(lambda: running.unseal(running.cluster.nodes[0]) or True, "the node is unsealed")
    running.cluster.wait_serving()


def test_name_that_0_8_stored_is_granted_only_by_removing_and_adding_it(softhsm: SoftHsm, tmp_path: Path) -> None:
    extract_case("0.8.0", "allowed-managed-keys", tmp_path)
    with upgraded_cluster(tmp_path / "cluster", with_hsm(softhsm)) as running, running.client() as client:
        register(client, "ca")
        tuning = client.logical.read("sys/mounts/pki/tune").data
        assert tuning["allowed_managed_keys"] == ["ca"]
        client.logical.write("sys/mounts/pki/tune", {**tuning, "description": "an unrelated change"})
        with pytest.raises(errors.InvalidArgument, match="remove it first"):
            client.logical.write("pki/root/generate/kms", ROOT_CA)

        for command in (
            "write sys/mounts/pki/tune allowed_managed_keys=",
            "secrets tune -allowed-managed-keys=ca pki",
        ):
            done = run_command(running, *command.split())
            assert done.returncode == 0, done.stderr
        assert client.logical.write("pki/root/generate/kms", ROOT_CA).data["certificate"]


def test_dry_run_names_keys_that_secondary_cannot_use(softhsm: SoftHsm, tmp_path: Path) -> None:
    with (
        running_cluster(1, with_hsm(softhsm)) as primary,
        running_cluster(1, with_hsm(softhsm)) as secondary,
        primary.client() as client,
    ):
        create_ca(client)
        register(client, "spare")
        client.logical.write("sys/namespaces/team", {})
        client.logical.write(f"team/{KEYS}/ssh", {"key_label": "spare"})
        client.logical.write("team/sys/mounts/ssh", {"type": "ssh", "config": {"allowed_managed_keys": ["ssh"]}})
        client.logical.write(f"{PERFORMANCE}/primary/enable", {})
        invitation = client.logical.write(f"{PERFORMANCE}/primary/secondary-token", {"id": "second"}).data["token"]
        with secondary.client() as other:
            other.logical.write(f"{PERFORMANCE}/secondary/enable", {"token": invitation})

        def dry_run() -> subprocess.CompletedProcess[str]:
            with secondary.client() as other:
                eventually(lambda: other.logical.read(f"{PERFORMANCE}/status").data.get("whole"), "it has the data")
            return run_command(secondary, "operator", "replication", "promote", "-performance", "-dry-run")

        def assert_named(problem: str) -> None:
            restart(secondary)
            done = dry_run()
            assert done.returncode != 0
            for path in (f"{KEYS}/ca", f"{KEYS}/spare", f"team/{KEYS}/ssh"):
                assert f"{path} on node-1: {problem}" in " ".join((done.stdout + done.stderr).split())

        assert dry_run().returncode == 0
        [node] = secondary.cluster.nodes
        node.environment |= make_softhsm(tmp_path / "empty").environment
        assert_named("the node's HSM does not hold the registered key")
        configure(node, hsm=None)
        assert_named("the key is in an HSM, but the node has none")


def find_hsm_workers(node: LocalNode) -> set[str]:
    listed = subprocess.run(["pgrep", "-P", str(node.pid), "-f", WORKER], capture_output=True, text=True, check=False)
    return set(listed.stdout.split())


@contextmanager
def flood_ocsp(running: Running, root: x509.Certificate) -> Iterator[None]:
    request = ocsp.OCSPRequestBuilder().add_certificate(root, root, hashes.SHA256()).build()
    encoded = base64.urlsafe_b64encode(request.public_bytes(Encoding.DER)).decode()
    url = f"https://{running.cluster.nodes[0].api_address}/v1/pki/ocsp/{encoded}"
    trusted = ssl.create_default_context(cafile=str(running.cluster.ca_file))
    is_finished = threading.Event()

    def send() -> None:
        for _ in range(FLOOD_REQUESTS_MAX):
            with suppress(OSError):
                urllib.request.urlopen(url, context=trusted, timeout=30).close()
            if is_finished.wait(0.2):
                return

    with ThreadPoolExecutor(FLOOD_THREADS) as threads:
        for _ in range(FLOOD_THREADS):
            threads.submit(send)
        try:
            yield
        finally:
            is_finished.set()


def test_hsm_seal_does_not_wait_for_flood_of_hanging_signatures(softhsm: SoftHsm, tmp_path: Path) -> None:
    """Signatures load the library through a link, which becomes a named pipe that blocks them."""
    module = tmp_path / "module.so"
    module.symlink_to(softhsm.module)
    provider = {"type": "pkcs11", "module": softhsm.module, "pin_env": "HSM_PIN"}

    def prepare(cluster: LocalCluster) -> None:
        with_hsm(softhsm, seal={"on_quorum_return": "auto", "providers": {"hsm": provider}})(cluster)
        configure(cluster.nodes[0], hsm={"module": str(module), "token": softhsm.token, "pin_env": "HSM_PIN"})

    with running_cluster(1, prepare) as running, running.client() as client:
        [node] = running.cluster.nodes
        root = create_ca(client, label=softhsm.key)  # the seal's AES key has this label too
        parameters = {"token": softhsm.token, "key": softhsm.key}
        client.seal_providers.add("hsm", type="pkcs11", priority=1, parameters=parameters)
        module.unlink()
        os.mkfifo(module)

        def overtakes_signature() -> bool:
            hanging = eventually(lambda: find_hsm_workers(node), "a signature hangs")
            done = run_command(running, "operator", "seal-provider", "test", "hsm")
            return done.returncode == 0 and bool(hanging & find_hsm_workers(node))

        with flood_ocsp(running, root):
            running.kill_and_start()
            eventually(lambda: not running.seal_status(node).sealed, "the HSM unseals the node")
            eventually(overtakes_signature, "the seal uses the token before a hanging signature ends")
            module.unlink()
            module.symlink_to(softhsm.module)
            eventually(lambda: client.logical.write(f"{KEYS}/ca/test/sign", {}) or True, "the key signs again")
