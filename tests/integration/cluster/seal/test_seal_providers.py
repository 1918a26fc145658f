"""Auto-unseal on real nodes: unattended restarts, early detection of outages, and fallback to key shares."""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyrage
import pytest
from support.fakes.transit_server import TransitServer, transit_server
from support.processes.command import Holdfast
from support.processes.partition import partitionable_cluster
from support.processes.running import (
    Running,
    await_serving,
    configured,
    eventually,
    eventually_passes,
    running_cluster,
    write_probe_secret,
)
from support.servers.moto_kms import MotoKms, moto_kms
from support.servers.moto_server import ENVIRONMENT, REGION
from support.servers.softhsm import PIN, SoftHsm, make_softhsm

from holdfast.client import errors
from holdfast.client.local.node import LocalNode


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in ENVIRONMENT.items():
        monkeypatch.setenv(name, value)


@pytest.fixture(scope="module")
def kms() -> Iterator[MotoKms]:
    with moto_kms() as server:
        yield server


@pytest.fixture(scope="module")
def vault(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TransitServer]:
    with transit_server(tmp_path_factory.mktemp("transit")) as server:
        yield server


def private(path: Path, text: str) -> str:
    path.write_text(text)
    path.chmod(0o600)
    return str(path)


def identity(folder: Path) -> str:
    return private(folder / "identity", f"{pyrage.x25519.Identity.generate()}\n")


def section(providers: dict[str, Any], **more: object) -> dict[str, Any]:
    return {
        "on_quorum_return": "auto",
        "quorum_loss_grace": "60s",
        "provider_check_interval": "3s",
        "providers": providers,
        **more,
    }


def add_dev(running: Running) -> None:
    """Add the provider. After a leader change, an attempt that reported a failure may have added it."""

    def added() -> bool:
        with running.client() as client, contextlib.suppress(errors.AlreadyExists):
            client.seal_providers.add("dev", type="age", priority=1, parameters={})
        return True

    eventually(added, "the provider is added")


def health(running: Running, node: LocalNode) -> dict[str, str]:
    return {provider.name: provider.health for provider in running.seal_status(node).seal_providers}


def await_health(running: Running, expected: dict[str, str]) -> None:
    for node in running.cluster.nodes:
        eventually(lambda node=node: health(running, node) == expected, f"{node.node_id} finds {expected}")


@pytest.mark.slow
@pytest.mark.parametrize("node_count", [1, pytest.param(3, marks=pytest.mark.exhaustive)])
def test_restart_unseals_with_any_live_provider_or_shares(node_count: int, kms: MotoKms, tmp_path: Path) -> None:
    key_file = Path(identity(tmp_path))
    seal = section({"kms": {"type": "awskms"}, "dev": {"type": "age", "identity_file": str(key_file)}})
    with running_cluster(node_count, prepare=configured(seal=seal)) as running:
        holdfast, nodes = Holdfast(running), running.cluster.nodes
        write_probe_secret(running)
        place = (f"key_id={kms.make_key()}", f"region={REGION}", f"endpoint={kms.endpoint}")
        for flags in (("-type=awskms", "-name=kms", "-priority=1", *place), ("-type=age", "-name=dev", "-priority=2")):
            holdfast("operator seal-provider add", *flags)
        await_health(running, {"kms": "healthy", "dev": "healthy"})

        running.kill_and_start()
        await_serving(running, nodes)
        assert all('"unsealed_by_provider"' in node.log_file.read_text() for node in nodes)

        # An outage is reported before the provider is needed.
        since = time.time()
        kms.relay.cut()
        await_health(running, {"kms": "unreachable", "dev": "healthy"})
        for node in nodes:
            labels = '{name="kms",type="awskms"}'
            assert running.metric(node, f"holdfast_seal_provider_healthy{labels}") == 0
            last = running.metric(node, f"holdfast_seal_provider_last_success_timestamp_seconds{labels}")
            assert last is not None
            assert last <= since + 60

        def listed() -> None:
            listed = holdfast.json("operator seal-provider list")["data"]
            assert [provider["name"] for provider in listed["providers"]] == ["kms", "dev"]
            found = {(m["node_id"], p["name"]): p["health"] for m in listed["members"] for p in m["providers"]}
            assert found == {(n.node_id, p): h for n in nodes for p, h in (("kms", "unreachable"), ("dev", "healthy"))}

        eventually_passes(listed, "every member answers in time, and says how it finds them")
        table = holdfast("operator seal-provider list")
        assert "unreachable" in table
        assert "development only" in table
        holdfast("operator seal-provider test kms", code=2)

        # One provider is down: the other unseals the nodes.
        running.kill_and_start()
        await_serving(running, nodes)

        # All providers are down: the nodes stay sealed and report their attempts, and key shares unseal them.
        hidden = key_file.rename(key_file.with_name("hidden"))
        running.kill_and_start()
        await_health(running, {"kms": "unreachable", "dev": "misconfigured"})
        assert all(running.seal_status(node).sealed for node in nodes)
        for node in nodes:
            running.unseal(node)
        await_serving(running, nodes)

        # Recovery is detected without a restart.
        hidden.rename(key_file)
        kms.relay.heal()
        await_health(running, {"kms": "healthy", "dev": "healthy"})

        # A provider that is removed at run time no longer unseals, and nothing else is affected.
        holdfast("operator seal-provider remove dev")
        await_health(running, {"kms": "healthy"})
        kms.relay.cut()
        running.kill_and_start()
        await_health(running, {"kms": "unreachable"})
        assert all(running.seal_status(node).sealed for node in nodes)
        kms.relay.heal()
        await_serving(running, nodes)

        secrets = [key_file.read_text().strip(), ENVIRONMENT["AWS_SECRET_ACCESS_KEY"], running.token]
        for node in nodes:
            assert not any(secret in node.log_file.read_text() for secret in secrets)


@pytest.mark.slow
@pytest.mark.exhaustive
def test_healed_minority_auto_unseals_unless_sealed_manually(tmp_path: Path) -> None:
    seal = section({"dev": {"type": "age", "identity_file": identity(tmp_path)}}, quorum_loss_grace="5s")
    with partitionable_cluster(5, seal) as (running, partition):
        write_probe_secret(running)
        add_dev(running)
        await_health(running, {"dev": "healthy"})
        leader = running.cluster.wait_serving()
        minority = [node for node in running.cluster.nodes if node is not leader][:2]
        partition.isolate(minority)
        for node in minority:
            eventually(lambda node=node: running.seal_status(node).sealed, f"{node.node_id} seals itself")
        healed_s = time.monotonic()
        partition.heal()
        await_serving(running, minority)
        took_s = time.monotonic() - healed_s
        print(f"\nsplit 3/2, healed: both nodes of the minority serve linearizable reads after {took_s:.2f} s")
        with running.client(minority[0].api_address) as client:
            client.sys.seal()
        time.sleep(2)
        assert running.seal_status(minority[0]).sealed, "what an operator sealed stays sealed"


@pytest.mark.slow
@pytest.mark.exhaustive
def test_pkcs11_and_transit_providers_unseal_nodes(
    vault: TransitServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hsm: SoftHsm = make_softhsm(tmp_path / "hsm")
    for name, value in {**hsm.environment, "HSM_PIN": PIN}.items():
        monkeypatch.setenv(name, value)
    token = private(tmp_path / "token", "s.token\n")
    entries = {"hsm": {"type": "pkcs11", "module": hsm.module, "pin_env": "HSM_PIN"}}
    with running_cluster(3, prepare=configured(seal=section(entries))) as running:
        write_probe_secret(running)
        # Add credentials for another provider while the nodes run.
        entries["vault"] = {"type": "transit", "token_file": token, "ca_file": str(vault.ca_file)}
        configured(seal=section(entries))(running.cluster)
        with running.client() as client:
            client.seal_providers.add("hsm", type="pkcs11", priority=1, parameters={"token": hsm.token, "key": hsm.key})
            client.seal_providers.add(
                "vault", type="transit", priority=2, parameters={"address": vault.address, "key": "holdfast"}
            )
            with pytest.raises(errors.AlreadyExists):
                client.seal_providers.add("hsm", type="pkcs11", priority=1, parameters={"token": "x", "key": "y"})
            with pytest.raises(errors.FailedPrecondition, match="not_configured"):
                client.seal_providers.add("more", type="awskms", priority=1, parameters={"key_id": "k"})
        await_health(running, {"hsm": "healthy", "vault": "healthy"})

        # A rotation of the remote transit key is transparent.
        vault.rotate("holdfast")
        # The HSM is unavailable and the nodes restart: the transit key unseals them.
        away = hsm.tokens_dir.rename(tmp_path / "unplugged")
        hsm.tokens_dir.mkdir()
        await_health(running, {"hsm": "unreachable", "vault": "healthy"})
        running.kill_and_start()
        await_serving(running, running.cluster.nodes)
        # The other way round.
        hsm.tokens_dir.rmdir()
        away.rename(hsm.tokens_dir)
        vault.sealed = True
        await_health(running, {"hsm": "healthy", "vault": "unreachable"})
        running.kill_and_start()
        await_serving(running, running.cluster.nodes)
        # The token is revoked and replaced in its file while the nodes run.
        vault.sealed, vault.token = False, "s.renewed"
        await_health(running, {"hsm": "healthy", "vault": "refused"})
        private(tmp_path / "token", "s.renewed\n")
        await_health(running, {"hsm": "healthy", "vault": "healthy"})
        logs = "".join(node.log_file.read_text() for node in running.cluster.nodes)
        assert not any(secret in logs for secret in (PIN, "s.token", "s.renewed"))


@pytest.mark.exhaustive
def test_peer_unseal_is_fallback_when_providers_fail(tmp_path: Path) -> None:
    key_file = Path(identity(tmp_path))
    seal = section({"dev": {"type": "age", "identity_file": str(key_file)}}, share_with_peers=True)
    with running_cluster(3, prepare=configured(seal=seal)) as running:
        write_probe_secret(running)
        add_dev(running)
        key_file.unlink()
        victim = running.cluster.nodes[0]
        running.kill_and_start(victim)
        await_serving(running, [victim])
        assert '"unsealed_by_member"' in victim.log_file.read_text()


def test_unauthenticated_client_sees_only_provider_health(tmp_path: Path) -> None:
    seal = section({"dev": {"type": "age", "identity_file": str(tmp_path / "none")}}, on_quorum_return="manual")
    with running_cluster(1, prepare=configured(seal=seal)) as running:
        (node,) = running.cluster.nodes
        key_file = tmp_path / "none"
        with running.client() as client:
            with pytest.raises(errors.FailedPrecondition, match="misconfigured"):
                client.seal_providers.add("dev", type="age", priority=1, parameters={})
            assert not client.seal_providers.list().providers
            Path(identity(tmp_path)).rename(key_file)
            client.seal_providers.add("dev", type="age", priority=1, parameters={})
            key_file.unlink()
            tested = client.seal_providers.test("dev")
            assert str(key_file) in tested.provider.message
        with running.cluster.client() as stranger:
            (shown,) = stranger.sys.seal_status().seal_providers
            assert (shown.health, shown.message, shown.development) == ("misconfigured", "", True)
            for call in (
                stranger.seal_providers.list,
                lambda: stranger.seal_providers.test("dev"),
                lambda: stranger.seal_providers.remove("dev"),
                lambda: stranger.seal_providers.add("x", type="age", priority=1, parameters={}),
            ):
                with pytest.raises(errors.Unauthenticated):
                    call()
        with running.client() as client, contextlib.suppress(errors.Conflict):
            client.seal_providers.remove("dev")
        status = Holdfast(running)
        shown = eventually(lambda: (ended := status.run("status")).code == 0 and ended.out, "the node answers in time")
        assert "Seal Providers" not in shown
        running.kill_and_start(node)
        time.sleep(1)
        assert running.seal_status(node).sealed, "manual waits for people"


@pytest.mark.exhaustive
@pytest.mark.slow
def test_auto_unseal_with_transit_engine_of_another_cluster(tmp_path: Path) -> None:
    rule = 'path "transit/{}/unseal" {{ capabilities = ["update"] }}'
    with running_cluster(3) as keeper:
        with keeper.client() as client:
            client.logical.write("sys/mounts/transit", {"type": "transit"})
            client.logical.write("transit/keys/unseal", {})
            policy = "\n".join(map(rule.format, ("encrypt", "decrypt")))
            client.logical.write("sys/policies/acl/unseal", {"policy": policy})
            made = client.logical.write("auth/token/create", {"policies": ["unseal"], "period": "24h"})
        token = private(tmp_path / "token", f"{(made.auth or {})['client_token']}\n")
        entry = {"type": "transit", "token_file": token, "ca_file": str(keeper.cluster.ca_file)}
        with running_cluster(1, prepare=configured(seal=section({"other": entry}))) as running:
            write_probe_secret(running)
            follower = next(node for node in keeper.cluster.nodes if node is not keeper.cluster.wait_serving())
            where = {"address": f"https://{follower.api_address}", "key": "unseal"}
            with running.client() as client:
                client.seal_providers.add("other", type="transit", priority=1, parameters=where)
            await_health(running, {"other": "healthy"})
            with keeper.client() as client:
                client.logical.write("transit/keys/unseal/rotate", {})
            running.kill_and_start()
            await_serving(running, running.cluster.nodes)
            (node,) = running.cluster.nodes
            eventually(lambda: "seal_provider_moved" in node.log_file.read_text(), "version 2 is adopted")
            with keeper.client() as client:
                client.logical.write("transit/keys/unseal/config", {"min_decryption_version": 2})
            running.kill_and_start()
            await_serving(running, running.cluster.nodes)
            # Without the key version that wrapped the root key, only the shares unseal.
            node.kill()
            with keeper.client() as client:
                client.logical.write("transit/keys/unseal/rotate", {})
                client.logical.write("transit/keys/unseal/config", {"min_decryption_version": 3})
            node.start()
            await_health(running, {"other": "wrong_key"})
