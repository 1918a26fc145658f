"""One node on loopback, used only through its commands and its HTTP APIs."""

import http.client
import json
import os
import ssl
from pathlib import Path
from typing import Any

import boto3
import botocore.config
import yaml
from support.processes.command import run_cli
from support.processes.running import configure, eventually

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import free_ports


class Node:
    """Runs, unsealed, inside `with`. data: a data folder to start on, with `keys.json` beside it; otherwise the node
    becomes a new cluster. settings: for node.yaml."""

    def __init__(self, root: Path, data: Path | None = None, **settings: Any) -> None:
        self.root, self.token = root, ""
        self._cluster = LocalCluster.create(root, 1)
        self._plugins: list[str] = []
        self._keys_file = (root if data is None else data.parent) / "keys.json"
        node = self._cluster.nodes[0]
        self.port, self.ca = node.api_port, str(self._cluster.ca_file)
        (self._cert_port,) = free_ports(1)  # a port that starts to request certificates drops its connections
        config = yaml.safe_load(node.config_file.read_text())
        config["api"]["certificate_bind"] = f"127.0.0.1:{self._cert_port}"
        config |= {"max_lease_ttl": "87600h", "data_dir": str(data or node.data_dir), **settings}
        node.config_file.write_text(yaml.safe_dump(config))

    def configure(self, **sections: Any) -> None:
        """Replace sections of node.yaml for the next start."""
        configure(self._cluster.nodes[0], **sections)

    def add_listener(self, **listener: Any) -> None:
        """Also serve the API on this listener from the next start."""
        api = yaml.safe_load(self._cluster.nodes[0].config_file.read_text())["api"]
        self.configure(api=api | {"listeners": [*api.get("listeners", ()), listener]})

    def add_environment(self, **variables: str) -> None:
        """Set these variables from the next start."""
        self._cluster.nodes[0].environment |= variables

    def add_plugin(self, name: str, directory: Path, **environment: str) -> None:
        """Load a Python plugin from a directory at the next start."""
        self.add_environment(**environment, PYTHONPATH=f"{directory}:{os.environ['PYTHONPATH']}")
        self._plugins.append(name)
        self.configure(plugins=self._plugins)

    def __enter__(self) -> Node:
        self._cluster.start()
        try:
            self._cluster.wait_listening()
            self.open()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._cluster.nodes[0].kill()

    def open(self) -> None:
        """Make the started node serve, and set `token`."""
        if not self._keys_file.exists():
            keys = self._cluster.initialize(shares=3, threshold=2)
            self._keys_file.write_text(json.dumps({"keys": list(keys.shares), "root_token": keys.root_token}))
        self.unseal(self._keys_file)

    def unseal(self, keys_file: Path) -> None:
        keys = json.loads(keys_file.read_text())
        for share in keys["keys"][:2]:
            eventually(lambda share=share: self.accepts("POST", "/v1/sys/unseal", {"key": share}), "a share is taken")
        self.token = keys["root_token"]
        eventually(lambda: self.accepts("GET", "/v1/sys/mounts") or self._is_dr_secondary(), "the node serves")

    def restore(self, snapshot: Path, keys_file: Path) -> None:
        """Restore a snapshot that has other keys, and unseal with them."""
        self.run("operator", "raft", "snapshot", "restore", "-yes", "-force", str(snapshot))
        eventually(lambda: self.read("sys/seal-status")["sealed"], "the restore seals the node")
        self.unseal(keys_file)

    def _is_dr_secondary(self) -> bool:
        return self.http("GET", "/v1/sys/health")[0] == 472

    def run(self, *arguments: str, stdin: str = "") -> str:
        """Run the `holdfast` command with the root token; returns its output."""
        environment = {
            "HOLDFAST_ADDR": f"127.0.0.1:{self.port}",
            "HOLDFAST_CACERT": self.ca,
            "HOLDFAST_TOKEN": self.token,
        }
        ended = run_cli(environment, self.root, "", *arguments, stdin=stdin)
        assert ended.code == 0, (arguments, ended.err)
        return ended.out

    def accepts(self, method: str, path: str, body: Any = None, **options: Any) -> bool:
        """Whether a request gets status 200."""
        try:
            return self.http(method, path, body, **options)[0] == 200
        except OSError:
            return False

    def rejects(self, method: str, path: str, /, **body: Any) -> bool:
        """Whether a request to an existing path of Vault's API fails."""
        status, _ = self.http(method, f"/v1/{path}", body or None)
        return status >= 400 and status != 404

    def http(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        headers: dict[str, str] | None = None,
        cert: Path | None = None,
        source: str = "127.0.0.1",
    ) -> tuple[int, Any]:
        """Status and body. Sends the root token unless `headers` is given."""
        context = ssl.create_default_context(cafile=self.ca)
        if cert:
            context.load_cert_chain(cert)
        if headers is None:
            headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        connection = http.client.HTTPSConnection(
            "127.0.0.1", self._cert_port if cert else self.port, context=context, timeout=60, source_address=(source, 0)
        )
        try:
            sent = None if body is None else json.dumps(body)
            connection.request(method, path, sent, {"Content-Type": "application/json", **headers})
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        is_json = content and "json" in response.getheader("Content-Type", "")
        return response.status, json.loads(content) if is_json else content

    def ok(self, method: str, path: str, body: Any = None, **options: Any) -> Any:
        status, content = self.http(method, path, body, **options)
        assert status < 300, f"{method} {path}: {status} {content}"
        return (content.get("auth") or content.get("data") or content) if isinstance(content, dict) else content

    def read(self, path: str) -> Any:
        return self.ok("GET", f"/v1/{path}")

    def write(self, path: str, /, **body: Any) -> Any:
        return self.ok("POST", f"/v1/{path}", body)

    def azure(self, method: str, path: str, **body: Any) -> Any:
        return self.ok(method, f"/{path}?api-version=7.5", body or None)

    def aws(self, key: dict[str, str]) -> Any:
        config = botocore.config.Config(parameter_validation=False, proxies={}, retries={"total_max_attempts": 1})
        return boto3.client(
            "secretsmanager",
            "us-west-2",
            endpoint_url=f"https://127.0.0.1:{self.port}",
            verify=self.ca,
            config=config,
            aws_access_key_id=key["access_key_id"],
            aws_secret_access_key=key["secret_access_key"],
        )
