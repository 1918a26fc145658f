"""The transform engine on a real cluster."""

import pytest
from support.processes.running import Running

CARD = "1111-2222-3333-4444"
SETTINGS = {"fpe": {"template": "builtin/creditcardnumber", "tweak_source": "internal"}, "tokenization": {}}


@pytest.mark.parametrize("kind", SETTINGS)
def test_every_node_decodes_an_encoded_value(running: Running, kind: str) -> None:
    with running.client() as client:
        client.logical.write(f"sys/mounts/{kind}", {"type": "transform"})
        client.logical.write(f"{kind}/role/payments", {"transformations": "card"})
        client.logical.write(f"{kind}/transformations/{kind}/card", SETTINGS[kind] | {"allowed_roles": "payments"})
        encoded = client.logical.write(f"{kind}/encode/payments", {"value": CARD}).data["encoded_value"]
    assert encoded != CARD
    for address in running.cluster.addresses:
        with running.client(address) as client:
            assert client.logical.write(f"{kind}/decode/payments", {"value": encoded}).data["decoded_value"] == CARD
