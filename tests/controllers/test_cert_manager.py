"""cert-manager, set up by the manual's commands. OpenSSL judges the certificates in the Kubernetes Secrets."""

import contextlib
import socket
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from support.processes.pods import GATEWAY
from support.pytest_plugins.prerequisites import require

from controllers.installation import DEADLINE_S
from controllers.network import Relay
from controllers.rig import WEBSITE, Rig, find_blocks, wait_for

PAGE = "operations/kubernetes-cert-manager"
_HTTP_PORT = 80


@contextlib.contextmanager
def run_solver_pods(rig: Rig) -> Iterator[None]:
    """Run cert-manager's HTTP-01 solver for the pod that cert-manager creates, in place of a kubelet."""
    program = Path(require("controllers"), "cert-manager/cert-manager")
    done = threading.Event()

    def find_arguments() -> list[str]:
        return next((pod["spec"]["containers"][0]["args"] for pod in rig.get("pods")["items"]), [])

    def supervise() -> None:
        while not done.wait(0.5):
            if arguments := find_arguments():
                command = rig.network.wrap(program, "solver", *arguments, f"--listen-port={_HTTP_PORT}")
                with subprocess.Popen(command) as solver:
                    while not done.wait(0.5) and find_arguments() == arguments:
                        pass
                    solver.kill()

    supervisor = threading.Thread(target=supervise)
    supervisor.start()
    try:
        yield
    finally:
        done.set()
        supervisor.join()


@pytest.fixture(scope="module")
def _ca(running_rig: Rig) -> None:
    running_rig.follow("secrets-engines/pki", "Create a root CA and an intermediate CA")


@pytest.fixture(scope="module")
def vault_issuer(running_rig: Rig, _ca: None) -> None:
    running_rig.follow(PAGE, "Vault issuer")


@pytest.fixture(scope="module")
def ingress(running_rig: Rig, _ca: None) -> Iterator[Relay]:
    """Set up the ACME issuer, and yield the relay through which Holdfast reaches the solver."""
    listener = socket.create_server((GATEWAY, _HTTP_PORT))
    relay = Relay(listener, lambda: running_rig.network.enter_and_connect(_HTTP_PORT))
    with contextlib.closing(relay), run_solver_pods(running_rig):
        running_rig.follow(PAGE, "ACME issuer")
        yield relay


def verify(rig: Rig, secret: str, host: str) -> x509.Certificate:
    """Return the certificate in a Secret, after checking its chain, host and key."""
    data = rig.read_secret(secret)
    for name in ("tls.crt", "tls.key"):
        (rig.folder / name).write_text(data[name])
    rig.run(f"""
        openssl verify -CAfile root.crt -untrusted tls.crt -purpose sslserver -verify_hostname {host} tls.crt
        cmp <(openssl x509 -in tls.crt -pubkey -noout) <(openssl pkey -in tls.key -pubout)""")
    return x509.load_pem_x509_certificate(data["tls.crt"].encode())


def read_revision(rig: Rig, name: str, namespace: str = "shop") -> int:
    """Return the number of times that a certificate was issued. Fail if cert-manager has given up for an hour."""
    status = rig.get("certificates", name, namespace).get("status", {})
    assert not status.get("failedIssuanceAttempts"), status["conditions"]
    return status.get("revision", 0)


def wait_for_renewals(rig: Rig, name: str, count: int, namespace: str = "shop") -> None:
    target = read_revision(rig, name, namespace) + count
    wait_for(lambda: read_revision(rig, name, namespace) >= target, f"{name} is renewed")


def wait_until_idle(rig: Rig, name: str, namespace: str = "shop") -> None:
    def is_idle() -> bool:
        certificate = rig.get("certificates", name, namespace)
        conditions = [(one["type"], one["observedGeneration"]) for one in certificate["status"]["conditions"]]
        return conditions == [("Ready", certificate["metadata"]["generation"])]

    wait_for(is_idle, "no renewal is in progress")


@contextlib.contextmanager
def renewing(rig: Rig, name: str, namespace: str = "shop", lifetime_h: int = 720) -> Iterator[None]:
    """Make each certificate due two seconds after it was issued."""
    rig.patch("certificates", name, {"spec": {"renewBefore": f"{lifetime_h - 1}h59m58s"}}, namespace)
    try:
        yield
    finally:
        rig.patch("certificates", name, {"spec": {"renewBefore": None}}, namespace)


@pytest.mark.usefixtures("vault_issuer")
def test_the_vault_issuer_provides_a_chain_and_the_root(rig: Rig) -> None:
    verify(rig, "web-tls", "web.shop.example.com")
    assert rig.read_secret("web-tls")["ca.crt"].strip() == (rig.folder / "root.crt").read_text().strip()


@pytest.mark.usefixtures("vault_issuer")
def test_the_vault_issuer_renews_through_a_leader_kill_and_leaves_no_tokens(rig: Rig) -> None:
    tokens = rig.count_tokens()
    with renewing(rig, "web"):
        wait_for_renewals(rig, "web", 1)
        rig.holdfast.kill_leader()
        before = verify(rig, "web-tls", "web.shop.example.com")
        wait_for_renewals(rig, "web", 2)
    assert verify(rig, "web-tls", "web.shop.example.com").not_valid_after_utc > before.not_valid_after_utc
    wait_for(lambda: rig.count_tokens() <= tokens, "no token is left")


@pytest.mark.usefixtures("vault_issuer")
def test_a_signing_request_that_arrives_without_a_leader_succeeds(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a stored token, no login comes first and outlasts the election."""
    token = rig.holdfast.call("PUT", "auth/token/create", {"policies": ["shop-issuer"]})["auth"]["client_token"]
    rig.api.ask("/api/v1/namespaces/shop/secrets", {"metadata": {"name": "token"}, "stringData": {"token": token}})
    issuer = rig.get("issuers", "vault")
    issuer["spec"]["vault"]["auth"] = {"tokenSecretRef": {"name": "token", "key": "token"}}
    rig.apply(issuer | {"metadata": {"name": "token"}, "status": {}})
    rig.run(f"kubectl -n shop wait issuer/token --for=condition=Ready --timeout={DEADLINE_S}s")
    wait_until_idle(rig, "web")

    def kill_and_connect() -> socket.socket:
        rig.service.connect = rig.holdfast.connect
        rig.holdfast.kill_leader()
        return rig.holdfast.connect()

    monkeypatch.setattr(rig.service, "connect", kill_and_connect)
    create_certificate(rig, "election", issuerRef={"name": "token"}, dnsNames=["election.shop.example.com"])
    wait_for(lambda: read_revision(rig, "election"), "the certificate is issued")
    verify(rig, "election", "election.shop.example.com")
    assert len(rig.holdfast.pods) == 2


@pytest.mark.usefixtures("vault_issuer")
def test_a_renewal_waits_for_a_sealed_cluster(rig: Rig) -> None:
    def is_waiting() -> bool:
        return "Vault is sealed" in str(rig.get("certificaterequests")["items"])

    wait_until_idle(rig, "web")
    rig.holdfast.seal()
    before = verify(rig, "web-tls", "web.shop.example.com")
    with renewing(rig, "web"):
        wait_for(is_waiting, "the login fails")
        assert verify(rig, "web-tls", "web.shop.example.com") == before
        rig.holdfast.repair()
        wait_for_renewals(rig, "web", 1)


@pytest.mark.usefixtures("vault_issuer")
@pytest.mark.parametrize("algorithm", ["ECDSA", "Ed25519"])
def test_the_vault_issuer_signs_other_keys_and_a_common_name(rig: Rig, algorithm: str) -> None:
    name, host = algorithm.lower(), "api.shop.example.com"
    create_certificate(rig, name, commonName=host, dnsNames=[host], privateKey={"algorithm": algorithm})
    wait_for(lambda: read_revision(rig, name), "the certificate is issued")
    verify(rig, name, host)


@pytest.mark.usefixtures("vault_issuer")
@pytest.mark.parametrize(
    ("name", "spec", "reason"),
    [
        ("outside", {"dnsNames": ["bank.example.com"]}, "allowed_domains"),
        ("localhost", {"dnsNames": ["localhost"]}, "not allowed by this role"),
        ("address", {"dnsNames": [WEBSITE], "ipAddresses": ["192.0.2.1"]}, "IP addresses are not allowed"),
    ],
)
def test_a_name_outside_the_role_is_rejected_with_the_reason(
    rig: Rig, name: str, spec: dict[str, list[str]], reason: str
) -> None:
    create_certificate(rig, name, **spec)
    wait_for(lambda: rig.get("certificates", name).get("status", {}).get("lastFailureTime"), "the request fails")
    assert reason in str(rig.get("certificates", name)["status"]["conditions"])
    assert not rig.read_secret(name)


def create_certificate(rig: Rig, name: str, **spec: object) -> None:
    certificate = {"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": {"name": name}}
    rig.apply(certificate | {"spec": {"issuerRef": {"name": "vault"}, "secretName": name, **spec}})


def test_the_acme_issuer_renews_although_the_leader_is_killed_while_it_validates(rig: Rig, ingress: Relay) -> None:
    before = verify(rig, "www-tls", WEBSITE)
    validating, killed = threading.Event(), threading.Event()
    connect = ingress.connect

    def connect_after_the_kill() -> socket.socket:
        validating.set()
        killed.wait(DEADLINE_S)
        return connect()

    ingress.connect = connect_after_the_kill
    with renewing(rig, "www"):
        assert validating.wait(DEADLINE_S)
        rig.holdfast.kill_leader()
        killed.set()
        wait_for_renewals(rig, "www", 1)
    assert verify(rig, "www-tls", WEBSITE).not_valid_after_utc > before.not_valid_after_utc


def test_the_charts_pods_form_a_cluster_with_an_issued_certificate_and_load_its_renewal(rig: Rig) -> None:
    heading, namespace = "A certificate for Holdfast's own pods", "issued"
    (commands,), (values,) = find_blocks(PAGE, heading), find_blocks(PAGE, heading, "yaml")
    rig.run(commands.replace(" secrets", f" {namespace}"))

    def is_served() -> bool:
        issued = x509.load_pem_x509_certificate(rig.read_secret("vault-issued-tls", namespace)["tls.crt"].encode())
        for pod in holdfast.pods.values():
            with holdfast.handshake(pod) as connection:
                if x509.load_der_x509_certificate(connection.getpeercert(binary_form=True)) != issued:
                    return False
        return True

    with contextlib.closing(rig.add_installation(namespace)) as holdfast:
        holdfast.install(**yaml.safe_load(values))
        wait_for(lambda: read_revision(rig, "vault", namespace), "the certificate is issued")
        holdfast.initialize()
        holdfast.call("PUT", "secret/data/kept", {"data": {"value": "kept"}})
        assert is_served()

        with renewing(rig, "vault", namespace, lifetime_h=90 * 24):
            wait_for_renewals(rig, "vault", 1, namespace)
        assert not is_served()
        wait_until_idle(rig, "vault", namespace)
        holdfast.stateful_set.refresh_secret_volumes()
        wait_for(is_served, "every pod serves the new certificate")
        assert holdfast.run("holdfast kv get -field=value secret/kept").strip() == "kept"
