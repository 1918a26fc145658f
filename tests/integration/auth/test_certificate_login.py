"""Client certificate logins over real TLS, on every node and with standard clients."""

import os
import subprocess
from pathlib import Path

import hvac
import yaml
from support.inputs.client_certificates import Authority, CertificateWithKey
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, running_cluster
from support.servers.vault_server import vault_command

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LOOPBACK, free_ports


def kept(held: CertificateWithKey, folder: Path) -> dict[str, str]:
    """The variables that name a certificate's files."""
    (folder / "chain.pem").write_text("".join(held.chain))
    (folder / "key.pem").write_text(held.key_pem)
    return {"HOLDFAST_CLIENT_CERT": str(folder / "chain.pem"), "HOLDFAST_CLIENT_KEY": str(folder / "key.pem")}


def test_certificate_login_works_on_every_node(running: Running, holdfast: Holdfast, tmp_path: Path) -> None:
    authority, later = Authority(), Authority("Another CA")
    holdfast("auth enable cert")
    holdfast("write auth/cert/certs/web token_policies=web certificate=-", stdin=authority.pem)
    mine = kept(authority.issue(), tmp_path)
    login = "login -method=cert -no-store -field=token_policies"
    for address in running.cluster.addresses:
        here = {"HOLDFAST_ADDR": address, "HOLDFAST_TOKEN": "", **mine}
        eventually(lambda here=here: holdfast.run(login, **here).code == 0, "the port takes the certificate")
        assert "web" in holdfast(login, **here)
    token = holdfast("login -method=cert -token-only name=web", HOLDFAST_TOKEN="", **mine)
    holdfast("token renew", HOLDFAST_TOKEN=token, **mine)
    assert "client certificate" in holdfast("token renew", HOLDFAST_TOKEN=token, code=2)

    here = {"HOLDFAST_ADDR": running.cluster.addresses[0], "HOLDFAST_TOKEN": ""}
    assert "requires a client certificate" in holdfast(login, code=1, **here)
    (folder := tmp_path / "other").mkdir()
    other = here | kept(later.issue(), folder)
    assert holdfast.run(login, **other).code == 2
    holdfast("write auth/cert/certs/later token_policies=later certificate=-", stdin=later.pem)
    eventually(lambda: holdfast.run(login, **other).code == 0, "an authority that came later counts")
    assert "later" in holdfast(login, **other)
    assert "no role accepts it" in holdfast(f"{login} name=web", code=2, **other)
    assert holdfast("kv list secret/", code=2, **here), "nobody needs a certificate"


def test_vault_clients_log_in_with_certificates(running: Running, holdfast: Holdfast, tmp_path: Path) -> None:
    authority = Authority()
    holdfast("auth enable -path=machines cert")
    holdfast("write auth/machines/certs/web token_policies=web certificate=-", stdin=authority.pem)
    mine = kept(authority.issue(), tmp_path)
    cert, key = mine.values()
    address, ca = f"https://{running.cluster.nodes[0].api_address}", str(running.cluster.ca_file)
    here = {"HOLDFAST_ADDR": address, "HOLDFAST_TOKEN": "", **mine}
    eventually(
        lambda: holdfast.run("login -method=cert -path=machines -no-store", **here).code == 0, "the port takes it"
    )
    client = hvac.Client(url=address, verify=ca, cert=(cert, key))
    found = client.auth.cert.login(name="web", mount_point="machines", cert_pem=cert, key_pem=key)
    assert found["auth"]["policies"] == ["default", "web"]
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "VAULT_ADDR": address,
        "VAULT_CACERT": ca,
        "VAULT_CLIENT_CERT": cert,
        "VAULT_CLIENT_KEY": key,
    }
    command = [vault_command(), "login", "-method=cert", "-path=machines", "-field=token_policies", "name=web"]
    printed = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert printed.returncode == 0, printed.stderr
    assert "web" in printed.stdout


def test_main_port_requests_no_client_certificate_when_certificate_port_is_set(tmp_path: Path) -> None:
    [port] = free_ports(1)

    def two_ports(cluster: LocalCluster) -> None:
        [node] = cluster.nodes
        config = yaml.safe_load(node.config_file.read_text())
        config["api"]["certificate_bind"] = f"{LOOPBACK}:{port}"
        node.config_file.write_text(yaml.safe_dump(config))

    with running_cluster(1, two_ports) as running:
        holdfast, authority = Holdfast(running), Authority()
        holdfast("auth enable cert")
        holdfast("write auth/cert/certs/web token_policies=web certificate=-", stdin=authority.pem)
        login = "login -method=cert -no-store -field=token_policies"
        here = {"HOLDFAST_ADDR": f"{LOOPBACK}:{port}", "HOLDFAST_TOKEN": "", **kept(authority.issue(), tmp_path)}
        eventually(lambda: holdfast.run(login, **here).code == 0, "the port takes the certificate")
        (folder := tmp_path / "other").mkdir()
        stranger = kept(Authority("Another CA").issue(), folder)
        assert holdfast("secrets list", **stranger)
        assert holdfast("secrets list", **stranger, HOLDFAST_ADDR=here["HOLDFAST_ADDR"])
        main_port = here | {"HOLDFAST_ADDR": running.cluster.addresses[0]}
        assert holdfast.run(login, **main_port).code == 2
