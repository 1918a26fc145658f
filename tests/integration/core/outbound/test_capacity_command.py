"""A failing destination in `holdfast operator capacity` and in the metrics of a real node."""

from support.command import Holdfast
from support.faulty_peers import faulty_peer
from support.running import running_cluster


def test_an_open_breaker_is_shown_only_within_its_namespace() -> None:
    with running_cluster(1) as running, faulty_peer("refuses") as port:
        holdfast = Holdfast(running)
        holdfast("namespace create team")
        holdfast("namespace create other")
        holdfast("auth enable -namespace team github")
        for _ in range(3):
            configure = f"write team/auth/github/config organization=acme base_url=http://127.0.0.1:{port}"
            assert holdfast.run(configure, HOLDFAST_MAX_RETRIES="0").code

        report = holdfast("operator capacity")
        assert f"team/auth/github/ 127.0.0.1:{port} open" in " ".join(report.split())
        assert "outbound_threads" in report
        (destination,) = holdfast.json("operator capacity -namespace team")["destinations"]
        assert (destination["mount"], destination["last_error"]) == ("auth/github/", "Connection refused")
        assert "Destinations: none" in holdfast("operator capacity -namespace other")
        assert 'holdfast_outbound_destinations{state="open"} 1' in running.metrics(running.cluster.nodes[0])
