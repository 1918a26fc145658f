"""`sys/monitor`, `sys/metrics` and `sys/generate-root-token` on a running node."""

import json

import requests
from support.processes.running import Running, eventually, own_cluster

running = own_cluster(1)


def call(running: Running, method: str, path: str, token: str, **options: object) -> requests.Response:
    url, ca_file = f"https://{running.cluster.nodes[0].api_address}/v1/{path}", str(running.cluster.ca_file)
    return requests.request(method, url, headers={"X-Vault-Token": token}, verify=ca_file, timeout=60, **options)


def test_monitor_streams_the_log_until_the_token_is_revoked(running: Running) -> None:
    assert call(running, "GET", "sys/monitor", "").status_code == 403
    assert call(running, "GET", "sys/monitor?log_level=loud", running.token).status_code == 400
    token = call(running, "POST", "auth/token/create", running.token).json()["auth"]["client_token"]
    with call(running, "GET", "sys/monitor?log_format=json", token, stream=True) as stream:
        lines = stream.iter_lines(chunk_size=1)
        assert call(running, "POST", "sys/mounts/kv", running.token, json={"type": "kv"}).ok
        assert call(running, "DELETE", "sys/mounts/kv", running.token).ok
        assert any(json.loads(line)["event"] == "mount_dropped" for line in lines)
        assert call(running, "POST", "auth/token/revoke-self", token).ok
        assert all(token.encode() not in line for line in lines)  # the loop ends with the stream


def test_generate_root_token_needs_a_token_and_key_shares(running: Running) -> None:
    assert call(running, "POST", "sys/generate-root-token/attempt", "").status_code == 403
    nonce = call(running, "POST", "sys/generate-root-token/attempt", running.token).json()["data"]["nonce"]
    for share in running.shares:
        body = {"key": share, "nonce": nonce}
        assert call(running, "POST", "sys/generate-root-token/update", "", json=body).status_code == 403
        status = call(running, "POST", "sys/generate-root-token/update", running.token, json=body).json()["data"]
        if status["complete"]:
            break
    assert status["encoded_token"]


def test_metrics_have_intervals(running: Running) -> None:
    def has_rates() -> bool:
        return any("Rate" in entry for entry in call(running, "GET", "sys/metrics", running.token).json()["Counters"])

    eventually(has_rates, "an interval has counts")
