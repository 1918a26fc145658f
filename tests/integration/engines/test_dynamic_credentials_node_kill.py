"""A node that is killed while it creates external accounts leaves no orphaned account."""

import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import hvac
import ldap3
import pytest
import requests
from support.fakes.google_cloud import google_cloud
from support.network.response_dropping_relay import ResponseDroppingRelay
from support.processes.running import DEADLINE_S, eventually, running_cluster
from support.samples.aws import POLICY
from support.samples.kubernetes import RULES
from support.samples.ldap import CREATION, DELETION
from support.servers.kube_server import ADMIN, kube_server
from support.servers.moto_server import moto_server
from support.servers.rabbitmq import ADMIN as RABBIT
from support.servers.rabbitmq import PASSWORD, rabbitmq
from support.servers.slapd import BASE, MANAGER, PASSWORDS, slapd

from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.side_effects import CONFIRMED_S, LATE_S

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.loopback_only, pytest.mark.timeout(600)]

UNDONE_S = CONFIRMED_S + GRACE_S + LATE_S + 2 * SLOT_S + 60
"""The time limit, from the request, for deleting orphaned accounts.

The last term allows for elections and for a retry on a busy machine.
"""


@dataclass(frozen=True)
class System:
    """An external system behind a relay.

    written: the mount's configuration, by path.
    ask: the path and data that create an account.
    accounts: lists the existing accounts.
    """

    relay: ResponseDroppingRelay
    written: Mapping[str, Mapping[str, Any]]
    ask: tuple[str, Mapping[str, Any]]
    accounts: Callable[[], object]


@pytest.fixture(scope="module")
def systems(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, System]]:
    with ExitStack() as stack:

        def behind(port: int) -> ResponseDroppingRelay:
            relay = ResponseDroppingRelay(port)
            stack.callback(relay.close)
            return relay

        moto, cloud = stack.enter_context(moto_server()), stack.enter_context(google_cloud())
        directory = stack.enter_context(slapd(tmp_path_factory.mktemp("slapd")))
        broker = stack.enter_context(rabbitmq(tmp_path_factory.mktemp("rabbitmq")))
        kubernetes = stack.enter_context(kube_server(tmp_path_factory.mktemp("kubernetes")))
        urls = (cloud.url, directory.plain, broker.url, kubernetes.url)
        ports = [moto.port, *(int(url.rpartition(":")[2]) for url in urls)]
        aws, gcp, ldap, rabbit, kube = map(behind, ports)
        cloud.url = f"http://127.0.0.1:{gcp.port}"
        cloud.accounts["app@shop.iam.gserviceaccount.com"] = {}
        there = {"service_account_email": "app@shop.iam.gserviceaccount.com", "secret_type": "service_account_key"}
        at = f"http://127.0.0.1:{aws.port}"
        root = {"access_key": "AKIAEXAMPLE", "secret_key": "s3cr3t", "region": "eu-central-1"}
        who = {"binddn": MANAGER, "bindpass": PASSWORDS["manager"]}
        trust = {"kubernetes_ca_cert": kubernetes.ca_pem, "service_account_jwt": ADMIN}

        def people() -> set[str]:
            with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
                manager.search(BASE, "(objectClass=inetOrgPerson)")
                return {str(entry.entry_dn) for entry in manager.entries}

        yield {
            "aws": System(
                aws,
                {
                    "config/root": {**root, "iam_endpoint": at, "sts_endpoint": at},
                    "roles/web": {"credential_type": "iam_user", "policy_document": POLICY},
                },
                ("creds/web", {}),
                lambda: {user["UserName"] for user in moto.client("iam").list_users()["Users"]},
            ),
            "gcp": System(
                gcp,
                {"config": cloud.config(), "static-account/app": there},
                ("static-account/app/key", {}),
                cloud.everything,
            ),
            "ldap": System(
                ldap,
                {
                    "config": {**who, "url": f"ldap://127.0.0.1:{ldap.port}"},
                    "role/web": {"creation_ldif": CREATION, "deletion_ldif": DELETION},
                },
                ("creds/web", {}),
                people,
            ),
            "rabbitmq": System(
                rabbit,
                {
                    "config/connection": {
                        "connection_uri": f"http://127.0.0.1:{rabbit.port}",
                        "username": RABBIT,
                        "password": PASSWORD,
                    },
                    "roles/web": {"tags": "management"},
                },
                ("creds/web", {}),
                broker.users,
            ),
            "kubernetes": System(
                kube,
                {
                    "config": {"kubernetes_host": f"https://127.0.0.1:{kube.port}", **trust},
                    "roles/web": {"allowed_kubernetes_namespaces": "*", "generated_role_rules": RULES},
                },
                ("creds/web", {"kubernetes_namespace": "default"}),
                lambda: len(kubernetes.ask("/api/v1/serviceaccounts")["items"]),
            ),
        }


def test_node_kill_during_account_creation_leaves_no_orphaned_accounts(systems: dict[str, System]) -> None:
    given = []
    with running_cluster() as running:
        with running.client() as client:
            for name, system in systems.items():
                client.logical.write(f"sys/mounts/{name}", {"type": name})
                for path, data in system.written.items():
                    client.logical.write(f"{name}/{path}", dict(data))
        before = {name: system.accounts() for name, system in systems.items()}
        for name, system in systems.items():
            system.relay.silenced = lambda name=name, system=system: system.accounts() != before[name]  # type: ignore[misc]
        leader = running.cluster.wait_serving()
        at = {"url": f"https://{leader.api_address}", "verify": str(running.cluster.ca_file)}
        failures: list[str] = []

        def ask(name: str, system: System) -> None:
            path, data = f"{name}/{system.ask[0]}", dict(system.ask[1])
            client = hvac.Client(token=running.token, timeout=60, **at)
            while not system.relay.silent.is_set():  # retry, because a leader on a busy machine may reject it
                try:
                    given.append(client.write_data(path, data=data) if data else client.read(path))
                except (requests.RequestException, hvac.exceptions.VaultError) as error:
                    failures.append(f"{name}: {error!r}")
                    time.sleep(0.2)

        threads = [threading.Thread(target=ask, args=one) for one in systems.items()]
        for thread in threads:
            thread.start()
        silent = all(system.relay.silent.wait(DEADLINE_S) for system in systems.values())
        leader.kill()
        for system in systems.values():
            system.relay.silent.set()
        for thread in threads:
            thread.join()
        assert silent, f"an account is made everywhere: {failures}"
        assert not given, "nobody was answered"
        for system in systems.values():
            system.relay.silenced = lambda: False
            system.relay.silent.clear()
        for name, system in systems.items():
            eventually(lambda: system.accounts() == before[name], f"{name} has nothing left", UNDONE_S)  # noqa: B023
