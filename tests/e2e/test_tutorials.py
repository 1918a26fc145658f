"""Runs the tutorials in a private network, and compares each block's output with the `text` block after it.

`<!-- try: NAME -->` before a block selects how it runs: `background`, `repeat` until the output matches, or the name of
a function that replaces it. Exported variables carry over between blocks.
"""

import os
import re
import shlex
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from support.kube_server import KubeServer, kube_server
from support.moto_server import ENVIRONMENT, moto_server
from support.page_shell import PageShell
from support.pods import private_network
from support.prerequisites import ROOT, require
from support.running import eventually, eventually_passes

pytestmark = [pytest.mark.slow, pytest.mark.requires("root", "ip")]

STEP = re.compile(r"(?:<!-- try: ([\w-]+) -->\n)?```sh\n(.*?)```\n(?:```text\n(.*?)```)?", re.DOTALL)


class Tutorial:
    """A reader's terminal, and the processes that they started."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        self.home, self.stack = home, stack
        path = f"{home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.shell = PageShell(home, "", {"HOME": str(home), "PATH": path})
        self.replacements: dict[str, str] = {}
        (home / "exports").touch()
        (home / "bin").mkdir()

    def start(self, command: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(["bash", "-c", f"exec {command}"], cwd=self.home, env=self.shell.environment)
        self.stack.callback(process.wait)
        self.stack.callback(process.terminate)
        return process

    def follow(self, page: str, stand_ins: Mapping[str, Callable[[], None]]) -> None:
        text = (ROOT / f"docs/getting-started/{page}.md").read_text()
        for placeholder, value in self.replacements.items():
            assert placeholder in text
            text = text.replace(placeholder, value)
        assert "```" not in STEP.sub("", text), "every block is a step or its output"
        for mode, code, expected in STEP.findall(text):
            if not mode:
                self.check(code, expected)
            elif mode == "repeat":
                eventually_passes(partial(self.check, code, expected), code)
            elif mode == "background":
                self.start(code)
            else:
                self.shell.run(f"bash -n -c {shlex.quote(code)}")
                stand_ins[mode]()

    def check(self, code: str, expected: str) -> None:
        """Run a block. Its output must have the expected lines in order, with any width of columns."""
        output = self.shell.run(f". ./exports\n{code}\nexport -p > exports")
        lines = (" ".join(line.split()) for line in output.splitlines())
        for wanted in expected.splitlines():
            pattern = ".*".join(map(re.escape, " ".join(wanted.split()).split("…")))
            assert wanted == "…" or any(re.fullmatch(pattern, line) for line in lines), f"{code}\n{wanted}\n{output}"


@pytest.fixture
def tutorial(tmp_path: Path) -> Iterator[Tutorial]:
    with private_network(), ExitStack() as stack:
        yield Tutorial(tmp_path, stack)


def is_listening(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, 8200)) == 0


@pytest.mark.requires("curl")
def test_first_application_tutorial(tutorial: Tutorial) -> None:
    tutorial.follow("first-application", {})


@pytest.mark.exhaustive
@pytest.mark.requires("curl", "jq")
def test_production_cluster_tutorial(tutorial: Tutorial) -> None:
    home, addresses = tutorial.home, {n: f"10.0.0.{n}" for n in (1, 2, 3)}
    nodes: list[subprocess.Popen[bytes]] = []

    def start_nodes() -> None:
        for node in nodes:
            node.kill()
            node.wait()
        nodes[:] = [tutorial.start(f"holdfastd --config node-{n}/node.yaml") for n in addresses]
        for node in nodes:
            tutorial.stack.callback(node.kill)
        eventually(lambda: all(map(is_listening, addresses.values())), "the nodes listen")

    for address in addresses.values():
        tutorial.shell.run(f"{require('ip')} address add {address}/32 dev lo")
    aws = tutorial.stack.enter_context(moto_server())
    tutorial.shell.environment |= ENVIRONMENT | {"AWS_ENDPOINT_URL": aws.endpoint}
    tutorial.replacements = {
        "/etc/holdfast": f"{home}/node-$n",
        "/var/lib/holdfast": f"{home}/data-$n",
        "/var/log/holdfast": str(home),
    }
    tutorial.follow("production-cluster", {"start-nodes": start_nodes})

    # What the page's last section relies on: the DNS name in the certificates, and the metrics port.
    metrics = "curl -fsS --cacert certs/ca.crt --connect-to ::10.0.0.1: https://$DNS_NAME:8202/metrics"
    tutorial.check(metrics, "holdfast_sealed… 0…")
    # In a new terminal, restore the scheduled snapshot.
    output = tutorial.shell.run("""
        . ./env.sh
        holdfast policy write later - <<< 'path "a" { capabilities = ["read"] }' > /dev/null
        holdfast operator raft snapshot restore -yes scheduled.hfsnap > /dev/null
        holdfast policy list
    """)
    assert {"default", "later"} & set(output.split()) == {"default"}


def start_sidecar(tutorial: Tutorial, api: KubeServer) -> None:
    """Do the kubelet's work for the stored Deployment: fill the volumes, start the sidecar, and wait for its probe."""
    pod = api.ask("/apis/apps/v1/namespaces/shop/deployments/web")["spec"]["template"]["spec"]
    (sidecar,), (application,), namespace = pod["initContainers"], pod["containers"], "/api/v1/namespaces/shop"
    folders = {mount["name"]: Path(mount["mountPath"]) for mount in sidecar["volumeMounts"]}
    assert [Path(mount["mountPath"]) for mount in application["volumeMounts"]] == [folders["secrets"]]
    for volume in pod["volumes"]:
        files = {}
        if "configMap" in volume:
            files = api.ask(f"{namespace}/configmaps/{volume['configMap']['name']}")["data"]
        elif "projected" in volume:
            source = volume["projected"]["sources"][0]["serviceAccountToken"]
            request = {"spec": {"audiences": [source["audience"]]}}
            token = api.ask(f"{namespace}/serviceaccounts/{pod['serviceAccountName']}/token", request)
            files = {source["path"]: token["status"]["token"]}
        folders[volume["name"]].mkdir(parents=True)
        for name, content in files.items():
            (folders[volume["name"]] / name).write_text(content)
    tutorial.start(shlex.join(sidecar["command"]))
    eventually_passes(partial(tutorial.shell.run, shlex.join(sidecar["startupProbe"]["exec"]["command"])), "the probe")


@pytest.mark.exhaustive
@pytest.mark.requires("kubectl", "kube-controller-manager", "vault")
def test_kubernetes_application_tutorial(tutorial: Tutorial) -> None:
    home = tutorial.home
    for program in ("kubectl", "kube-controller-manager", "vault"):
        (home / "bin" / program).symlink_to(require(program))
    tutorial.start("holdfast server -dev -dev-tls -dev-tls-cert-dir=. -dev-root-token-id=root -dev-no-store-token")
    (home / "ca.crt").symlink_to("vault-ca.pem")
    api = tutorial.stack.enter_context(kube_server(home))
    kubeconfig = api.write_kubeconfig(home / "kubeconfig")
    tutorial.start(
        "kube-controller-manager --kubeconfig=kubeconfig --controllers=serviceaccount-token --leader-elect=false"
        " --secure-port=0 --service-account-private-key-file=accounts.key"
    )
    eventually(partial(is_listening, "127.0.0.1"), "the node listens")
    tutorial.check(f"export KUBECONFIG={kubeconfig} VAULT_TOKEN=root", "")  # the agent does not get these
    tutorial.replacements = {
        "vault.example.com": "127.0.0.1",
        "/vault/": f"{home}/pod/",
        "kubectl -n shop exec deployment/web -c web -- ": "",
    }
    tutorial.follow("kubernetes-application", {"start-pod": partial(start_sidecar, tutorial, api)})
