"""Transformations and roles that 0.6.0 accepted are found before the upgrade, and keep working after it."""

import pytest
from support.processes.running import eventually, running_cluster
from support.released import install

from holdfast.client.upgrade.corrections.from_0_6.reversals import find_doubtful_transformations, find_long_lived_tokens
from holdfast.client.upgrade.survey import Survey

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

OBJECTS = {
    "sys/mounts/transform": {"type": "transform"},
    **{
        f"transform/template/{name}": {"pattern": r"(\d{4})-(\d{4})", "encode_format": encode_format}
        for name, encode_format in (("safe", ""), ("swapped", "$2-$1"), ("deleted", ""))
    },
    **{
        f"transform/transformations/fpe/{name}": {"template": name, "tweak_source": "internal", "allowed_roles": "*"}
        for name in ("safe", "swapped", "deleted")
    },
    "transform/role/swapped": {"transformations": "swapped"},
    "identity/oidc/key/k": {"algorithm": "EdDSA"},
    "identity/oidc/role/daily": {"key": "k"},
    "identity/oidc/role/weekly": {"key": "k", "ttl": "168h"},
}


def test_unsafe_objects_of_0_6_0_are_listed_and_their_values_recovered() -> None:
    unsafe = {"transform/transformation/deleted", "transform/transformation/swapped"}
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.6.0")) as running, running.client() as client:
        for path, data in OBJECTS.items():
            client.logical.write(path, data)
        client.logical.delete("transform/template/deleted")
        encoded = client.logical.write("transform/encode/swapped", {"value": "2718-2818"}).data["encoded_value"]
        survey = Survey(client, lambda *_: {}, None)
        assert {finding.partition(":")[0] for finding in find_doubtful_transformations(survey)} == unsafe
        assert list(find_long_lived_tokens(survey)) == ["identity/oidc/role/weekly"]
        assert survey.gaps == []

        (node,) = running.cluster.nodes
        node.kill()
        install(node, None)
        running.restart([node])
        eventually(lambda: client.kv.put("upgraded", {"a": "b"}), "the upgraded node serves")
        items = client.logical.read("sys/attention").data["items"]
        assert {item["path"] for item in items if item["reason"] == "irreversible"} == unsafe
        in_order = {"value": "-".join(reversed(encoded.split("-")))}
        assert client.logical.write("transform/decode/swapped", in_order).data == {"decoded_value": "2718-2818"}
