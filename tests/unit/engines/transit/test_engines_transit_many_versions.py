"""The cost of using a key does not grow with its versions."""

import msgspec
from support.node.core_node import CoreNode

from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.keyring import Key


async def test_key_with_many_versions_is_read_once(monkeypatch):
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    await node.ask("update", "transit/keys/k", {})

    def add_many(key, version, **_):
        return msgspec.structs.replace(key, latest=2000, versions=dict.fromkeys(range(1, 2001), version))

    monkeypatch.setattr(Key, "with_version", add_many)
    await node.ask("update", "transit/keys/k/rotate")
    await node.ask("update", "transit/encrypt/k", {"plaintext": "YQ=="})
    sizes = []
    get = node.consensus.get

    async def measured(key):
        record = await get(key)
        sizes.append(len(record.value) if record else 0)
        return record

    monkeypatch.setattr(node.consensus, "get", measured)
    assert (await node.ask("update", "transit/encrypt/k", {"plaintext": "YQ=="}))["key_version"] == 2000
    assert sum(sizes) < 2000
