"""`holdfast secrets tune` and `secrets list -detailed` against a real node."""

from support.processes.command import Holdfast
from support.processes.running import Running


def test_a_mount_is_tuned_and_shown_with_its_settings(running: Running) -> None:
    holdfast = Holdfast(running)
    holdfast("secrets", "tune", "-default-lease-ttl=1h", "-max-lease-ttl=2h", "-description=the web", "secret")
    holdfast("secrets", "tune", "-audit-non-hmac-request-keys=options", "-listing-visibility=unauth", "secret")
    listed = holdfast("secrets", "list", "-detailed")
    line = next(line for line in listed.splitlines() if line.startswith("secret/"))
    assert all(word in line for word in ("the web", "kv_", "3600", "7200", "unauth"))
    with running.client() as client:
        tuned = client.logical.read("sys/mounts/secret/tune").data or {}
        assert tuned["audit_non_hmac_request_keys"] == ["options"]
        holdfast("secrets", "tune", "-audit-non-hmac-request-keys=", "-max-lease-ttl=system", "secret")
        tuned = client.logical.read("sys/mounts/secret/tune").data or {}
        assert "audit_non_hmac_request_keys" not in tuned
        assert tuned["max_lease_ttl"] == 768 * 3600
