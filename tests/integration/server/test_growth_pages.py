"""The commands of docs/operations/join-tokens.md and performance-replication.md, as an operator types them."""

import shlex
from pathlib import Path

import pytest
from support.manual.administrator import administrator, expire_login, log_in
from support.manual.runbooks import Terminal, block
from support.processes.running import eventually, running_cluster

from holdfast.client.local.node import LocalNode, free_ports

pytestmark = pytest.mark.exhaustive


def test_join_token_page_adds_an_unsealed_node(tmp_path: Path) -> None:
    terminal = Terminal(tmp_path)
    node = LocalNode("node-4", tmp_path / "node-4", *free_ports(3))
    places = {
        "node-4.example.org:8200": node.api_address,
        "node-4.example.org:8201": node.cluster_address,
        "node-4.example.org": node.host,
        "/etc/holdfast": str(node.directory),
        "=@join.txt": f"=@join.txt -config-dir={node.directory} -data-dir={node.data_dir}"
        f" -metrics-bind={node.metrics_address}",
    }

    def localize(name: str) -> str:
        lines = block(name, "join-tokens")
        for written, local in places.items():
            lines = lines.replace(written, local)
        return lines

    with running_cluster(1) as london:
        token = log_in(london)
        terminal.add("london", london, london.cluster.nodes[0], token)
        (tmp_path / "certs").symlink_to(london.cluster.certs_dir)
        terminal.run(f". ./london.env\n{localize('import-ca')}{localize('create')}")
        expire_login(london, token)
        join, start, unseal = localize("join").splitlines()
        terminal.run(join)
        assert shlex.split(start) == ["holdfastd", "--config", str(node.config_file)]
        node.start()
        try:
            with london.client() as client:
                eventually(lambda: all(peer.voter for peer in client.raft.list_peers().peers), "node-4 votes")
            terminal.run(f'while read -r key; do echo "$key" | {unseal} -; done < london-keys.txt')
            assert not london.seal_status(node).sealed
        finally:
            node.stop()


def test_performance_page_adds_an_audited_secondary(tmp_path: Path) -> None:
    terminal = Terminal(tmp_path)
    with running_cluster(1) as london, running_cluster(1) as rome, administrator(london) as token:
        terminal.add("london", london, london.cluster.nodes[0], token)
        terminal.add("rome", rome, rome.cluster.nodes[0], log_in(rome))
        terminal.run(
            'rome() { at rome "$@"; }\n'
            "london audit enable -path=inherited file file_path=stdout\n"
            "london kv put secret/db password=replicated\n"
            "london operator replication enable-primary\n"
            + block("enable", "performance-replication").replace("enable-secondary", "enable-secondary -confirm=local")
        )
        terminal.run("! at rome token lookup")
        terminal.add("rome", rome, rome.cluster.nodes[0], log_in(rome))
        assert "inherited/" in terminal.run("at rome audit list")
        assert terminal.run("at rome kv get -field=password secret/db") == "replicated"
