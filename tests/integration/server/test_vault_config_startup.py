"""A real node that starts from a vault.hcl, seal included."""

import shlex
from pathlib import Path

from support.fakes.transit_server import transit_server
from support.processes.running import eventually, running_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import daemon_command


def test_node_starts_from_vault_config_and_auto_unseals(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("s.token")
    token.chmod(0o600)
    with transit_server(tmp_path / "transit") as vault:
        vault.rotate("unseal")

        def write(cluster: LocalCluster) -> None:
            [node] = cluster.nodes
            file, certificates = node.directory / "vault.hcl", cluster.certs_dir.resolve()
            file.write_text(f"""
                api_addr     = "https://{node.api_address}"
                cluster_addr = "https://{node.cluster_address}"
                storage "raft" {{
                  path    = "data"
                  node_id = "{node.node_id}"
                }}
                listener "tcp" {{
                  address            = "{node.api_bind}"
                  cluster_address    = "{node.cluster_bind}"
                  tls_cert_file      = "{certificates}/{node.node_id}.crt"
                  tls_key_file       = "{certificates}/{node.node_id}.key"
                  tls_client_ca_file = "{certificates}/ca.crt"
                }}
                seal "transit" {{
                  address     = "{vault.address}"
                  key_name    = "unseal"
                  mount_path  = "transit/"
                  token_file  = "{token}"
                  tls_ca_cert = "{vault.ca_file}"
                }}
            """)
            command = shlex.join([*daemon_command(), "--config", str(file.resolve())])
            node.daemon = ["sh", "-c", f"exec {command}"]  # the appended node.yaml argument is ignored

        with running_cluster(1, prepare=write) as running, running.client() as client:
            client.kv.put("kept", {"a": "1"})
            eventually(lambda: client.seal_providers.test("transit").provider.health == "healthy", "the seal is added")
            [node] = running.cluster.nodes
            node.kill()
            running.cluster.start()
            assert eventually(lambda: client.kv.get("kept"), "the node opens by itself").data == {"a": "1"}
