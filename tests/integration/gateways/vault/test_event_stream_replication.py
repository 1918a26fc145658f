"""Which changes of replication close an event stream."""

import ssl

import pytest
from support.clients.websocket_client import open_websocket
from support.processes.running import running_cluster

pytestmark = pytest.mark.slow

PRIMARY = "sys/replication/performance/primary"


def test_stream_survives_an_invitation_but_not_a_change_of_role() -> None:
    with running_cluster(1) as running, running.client() as client:
        client.logical.write(f"{PRIMARY}/enable")
        url = f"wss://{running.cluster.nodes[0].api_address}/v1/sys/events/subscribe/kv*?json=true"
        with open_websocket(url, running.token, ssl.create_default_context(cafile=running.cluster.ca_file)) as stream:
            client.logical.write(f"{PRIMARY}/secondary-token", {"id": "rome"})
            client.kv.put("app", {"a": "b"})
            assert b"secret/data/app" in stream.receive()
            client.logical.write(f"{PRIMARY}/disable")
            assert stream.await_close()[0] == 1013
