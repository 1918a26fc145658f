"""The application tutorial and the Vault Agent recipe, judged by the file that the application's container sees."""

import json
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

import pytest
from support.manual.tutorial_steps import STEP, check_output, steps
from support.processes.running import eventually_passes
from support.pytest_plugins.prerequisites import ROOT

from pods.release import Release, wait_for

Step = tuple[str, str, str]


class Tutorial:
    """The tutorial's terminal and its steps."""

    def __init__(self, cluster: Release) -> None:
        self._cluster = cluster
        self._token = cluster.log_in()
        names = {"vault.example.com": cluster.host, "registry.example.org/holdfast:TAG": "localhost/holdfast:current"}
        (_, self._exports, _), *rest = steps("kubernetes-application", names)
        self.setup = rest[:3]
        self.deployment = rest[3:-3]
        self.change = rest[-3:-1]
        self.cleanup = rest[-1:]

    def run(self, script: str) -> str:
        login = f"export HOLDFAST_TOKEN={self._token}; unset VAULT_ADDR VAULT_CACERT VAULT_TOKEN"
        return self._cluster.run(f"{login}\n{self._exports}{script}")

    def follow(self, part: Sequence[Step]) -> None:
        def check(code: str, expected: str) -> None:
            check_output(self.run(code), expected)

        for mode, code, expected in part:
            if mode == "repeat":
                eventually_passes(partial(check, code, expected), code)
            else:
                check(code.replace("rollout status", "rollout status --timeout=5m"), expected)

    def pods(self) -> list[str]:
        return self.run("kubectl -n shop get pods -o name").split()

    def status(self, pod: str, container: str) -> dict[str, Any]:
        status = json.loads(self.run(f"kubectl -n shop get {pod} -o json"))["status"]
        containers = status["initContainerStatuses"] + status["containerStatuses"]
        return next(entry for entry in containers if entry["name"] == container)

    def log(self, pod: str, container: str) -> str:
        return self.run(f"kubectl -n shop logs {pod} -c {container}")

    def in_application(self, pod: str, command: str) -> str:
        return self.run(f"kubectl -n shop exec {pod} -c web -- {command}")

    def password(self, pod: str) -> str:
        return self.in_application(pod, "cat /secrets/db.env").removeprefix("DB_PASSWORD=")

    def change_password(self, password: str) -> None:
        """Store a password, and wait until every application sees it."""
        wait_for(lambda: self.run(f"holdfast kv put secret/shop/db password={password}"), "a write")
        wait_for(lambda: {self.password(pod) for pod in self.pods()} == {password}, f"the files have {password}")

    def kill(self, status: dict[str, Any]) -> None:
        self.run(f"ctr -n k8s.io tasks kill --signal KILL {status['containerID'].removeprefix('containerd://')}")


@pytest.fixture
def tutorial(cluster: Release) -> Iterator[Tutorial]:
    """The tutorial before its step 4, in a namespace that enforces the restricted Pod Security Standard."""
    tutorial = Tutorial(cluster)
    tutorial.follow(tutorial.setup)
    tutorial.run("kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted")
    yield tutorial
    print(tutorial.run("kubectl -n shop events; kubectl -n shop logs -l app=web --all-containers --prefix || true"))
    tutorial.follow(tutorial.cleanup)
    tutorial.run("kubectl wait --for=delete --timeout=5m namespace/shop namespace/holdfast-auth")


@pytest.fixture
def pod(tutorial: Tutorial) -> str:
    """The application's pod after step 5."""
    tutorial.follow(tutorial.deployment)
    (pod,) = tutorial.pods()
    return pod


def test_file_follows_changes_and_only_the_pod_can_read_it(tutorial: Tutorial, pod: str) -> None:
    tutorial.follow(tutorial.change)
    assert tutorial.in_application(pod, "stat -c %u:%g:%a /secrets/db.env") == "8200:2000:640"
    tutorial.in_application(pod, "test ! -e /agent -a ! -e /var/run/secrets")
    # containerd keeps the image's VOLUME and the containers' logs on the machine's disk.
    on_disk = "/var/lib/containerd/io.containerd.grpc.v1.cri /var/log/pods"
    assert not tutorial.run(f"grep -rlE 'correct-horse|battery-staple' {on_disk} || [[ $? == 1 ]]")
    sidecar_log = tutorial.log(pod, "agent")
    assert "took over the token" in sidecar_log
    assert "logged in" not in sidecar_log


def test_file_follows_changes_after_the_leader_or_the_sidecar_is_killed(
    cluster: Release, tutorial: Tutorial, pod: str
) -> None:
    leader = cluster.leader()
    restarts = cluster.restarts(leader)
    tutorial.kill(cluster.containers()[leader])
    tutorial.change_password("after-the-leader")
    wait_for(lambda: cluster.restarts(leader) > restarts, "the killed leader restarts")
    assert tutorial.status(pod, "agent")["restartCount"] == 0

    tutorial.kill(tutorial.status(pod, "agent"))
    assert tutorial.password(pod) == "after-the-leader"
    wait_for(lambda: tutorial.status(pod, "agent")["restartCount"], "the sidecar restarts")
    tutorial.change_password("after-the-sidecar")
    assert tutorial.status(pod, "web")["restartCount"] == 0


def test_outage_delays_a_new_pod_and_leaves_a_running_one_its_file(
    cluster: Release, tutorial: Tutorial, pod: str
) -> None:
    cluster.run("kubectl scale statefulset vault --replicas=0; kubectl wait --for=delete --timeout=5m pod vault-{0..2}")
    tutorial.run("kubectl -n shop scale deployment/web --replicas=2")
    (new,) = wait_for(lambda: set(tutorial.pods()) - {pod}, "a second pod")
    wait_for(lambda: "will retry" in tutorial.log(new, "agent-init"), "the init container retries")
    assert "waiting" in tutorial.status(new, "web")["state"]
    assert tutorial.password(pod) == "correct-horse"

    cluster.run("kubectl scale statefulset vault --replicas=3")
    tutorial.run("kubectl -n shop rollout status --timeout=8m deployment/web")
    assert tutorial.password(new) == "correct-horse"
    tutorial.change_password("after-the-outage")
    assert tutorial.status(pod, "agent")["restartCount"] == 0
    assert tutorial.status(new, "agent-init")["restartCount"] == 0


def test_sidecar_exits_by_itself_when_the_pod_is_deleted(tutorial: Tutorial, pod: str) -> None:
    wait_for(lambda: "took over the token" in tutorial.log(pod, "agent"), "the sidecar runs")
    set_finalizers = f"kubectl -n shop patch {pod} --type=merge --patch"
    # The finalizer keeps the pod's last status.
    tutorial.run(f"""{set_finalizers} '{{"metadata": {{"finalizers": ["example.com/test"]}}}}'""")
    try:
        tutorial.run("kubectl -n shop delete deployment/web --wait=false")
        ended = wait_for(lambda: tutorial.status(pod, "agent")["state"].get("terminated"), "the sidecar ends")
    finally:
        tutorial.run(f"""{set_finalizers} '{{"metadata": {{"finalizers": null}}}}'""")
    assert ended["exitCode"] == 0


def test_vault_agent_recipe(tutorial: Tutorial) -> None:
    _, section = (ROOT / "docs/operations/kubernetes-recipes.md").read_text().split("\n## Vault Agent sidecar\n")
    (recipe,) = STEP.findall(section.partition("\n## ")[0])
    tutorial.follow([recipe, *tutorial.change])
