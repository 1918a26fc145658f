"""TLS files that can be read only once, as with the shell's `<(command)`."""

import os
from pathlib import Path

from support.fakes.fake_server import TOKEN, FakeNode
from support.network.connect_proxy import connect_proxy

from holdfast.client import Client, ClientConfig


def test_address_without_a_port_works_with_a_ca_from_a_pipe(nodes: list[FakeNode]) -> None:
    reader, writer = os.pipe()
    with open(writer, "wb") as pipe:
        pipe.write(Path(nodes[0].ca_file).read_bytes())
    port = int(nodes[0].address.rpartition(":")[2])
    with open(reader, "rb"), connect_proxy({"vault.invalid:8200": port}) as proxy:
        variables = {"VAULT_ADDR": "https://vault.invalid", "VAULT_CACERT": f"/dev/fd/{reader}", "VAULT_TOKEN": TOKEN}
        config = ClientConfig.from_environment(variables, proxy_url=proxy.url, tls_server_name="localhost")
        with Client(config) as client:
            assert client.kv.put("a", {"n": 1}).version == 1
