"""`holdfast operator attention` and its gauge on a real node."""

from support.processes.command import Holdfast
from support.processes.running import configured, eventually, running_cluster


def test_an_expiring_ca_is_listed_and_counted() -> None:
    with running_cluster(1, configured(telemetry={"usage_interval": "1s"})) as running:
        holdfast = Holdfast(running)
        holdfast("secrets enable pki")
        assert "Nothing" in holdfast("operator attention")
        holdfast("write pki/root/generate/internal common_name=ca key_type=ec ttl=48h")
        (item,) = holdfast.json("operator attention")["items"]
        assert f"{item['path']} issuer expiring" in " ".join(holdfast("operator attention -prefix=pki/").split())
        gauge = 'holdfast_attention_items{kind="issuer",reason="expiring"} 1'
        eventually(lambda: gauge in running.metrics(running.cluster.nodes[0]), "the leader has counted the issuer")
