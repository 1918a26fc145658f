"""packaging/compose/compose.yaml under containerd, and docs/recipes/docker.md under Podman. No Docker engine runs."""

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from support.contained.machine import Machine, contained_machine
from support.manual.tutorial_steps import check_output, steps
from support.pytest_plugins.prerequisites import ROOT, require

from holdfast import __version__
from pods.release import wait_for

BUILT_IMAGE = "localhost/holdfast:current"
RELEASE_IMAGE = f"localhost/holdfast:{__version__}"
VOLUME = "/var/lib/holdfast"

ENGINES = {
    "podman-compose": 'docker() { if [[ $1 == compose ]]; then podman-compose "${@:2}"; else podman "$@"; fi; }',
    "docker-cli": "export DOCKER_HOST=unix:///run/podman.sock",
}
"""Shell code that makes the page's `docker` use Podman."""

PODMAN_SETUP = """
mkdir -p /etc/containers /var/tmp ~/.docker/cli-plugins
ln -s /share/bin/docker-compose ~/.docker/cli-plugins/
echo '{"default": [{"type": "insecureAcceptAnything"}]}' > /etc/containers/policy.json
cat > /etc/containers/containers.conf << END
[containers]
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
END
podman system service --time=0 unix:///run/podman.sock &> /var/log/podman.log &
"""


@pytest.fixture
def host() -> Iterator[Machine]:
    """A machine with the Compose file and the image's archive in /root."""
    with contained_machine() as machine:
        machine.add_programs("docker-compose", "docker-cli")
        shutil.copy(Path(require("pod-images"), "holdfast-current.tar"), machine.share)
        shutil.copy(ROOT / "packaging/compose/compose.yaml", machine.share)
        machine.run("cp /share/compose.yaml ~; ln -s /share/holdfast-current.tar ~/holdfast-current.oci.tar")
        yield machine


def ctr_run_arguments(service: dict[str, Any]) -> list[str]:
    """Translate a service from `compose config` for `ctr run`, which forbids new privileges by default."""
    service = dict(service)
    arguments = ["--memory-limit", service.pop("mem_limit")]
    arguments += ["--read-only"] * service.pop("read_only")
    assert service.pop("security_opt") == ["no-new-privileges"]
    assert service.pop("cap_drop") == ["ALL"]
    defaults = "CHOWN DAC_OVERRIDE FSETID FOWNER MKNOD NET_RAW SETGID SETUID SETFCAP SETPCAP NET_BIND_SERVICE"
    for capability in f"{defaults} SYS_CHROOT KILL AUDIT_WRITE".split():
        arguments += ["--cap-drop", f"CAP_{capability}"]
    for name, value in service.pop("environment").items():
        arguments += ["--env", f"{name}={value}"]
    for volume in service.pop("volumes"):
        arguments += ["--mount", f"type=bind,src=/volumes/{volume['source']},dst={volume['target']},options=rbind:rw"]
    for tmpfs in service.pop("tmpfs"):
        target, options = tmpfs.split(":")
        arguments += ["--mount", f"type=tmpfs,src=tmpfs,dst={target},options=noexec:{options.replace(',', ':')}"]
    arguments += [service.pop("image"), service.pop("container_name"), *service.pop("entrypoint")]
    assert not service.pop("command", None)
    engine_only = {"healthcheck", "memswap_limit", "networks", "ports", "pull_policy", "restart", "stop_grace_period"}
    assert service.keys() == engine_only, "translate each new setting"
    return arguments


def test_service_keeps_its_secret_and_certificate_when_containerd_recreates_it(host: Machine) -> None:
    require("containerd")
    service = json.loads(host.run("cd; docker-compose config --format=json"))["services"]["holdfast"]
    name = service["container_name"]
    host.run("containerd &> /var/log/containerd.log &")
    wait_for(lambda: host.run("ctr version"), "containerd starts")
    host.run(f"ctr images import ~/holdfast-*.oci.tar; ctr images tag {BUILT_IMAGE} {RELEASE_IMAGE}")
    # An engine fills a new volume from the image.
    host.run(f"mkdir /image /volumes; ctr images mount {RELEASE_IMAGE} /image; cp -a /image{VOLUME} /volumes/data")

    def inside(command: str) -> str:
        return host.run(f"ctr tasks exec --exec-id $RANDOM {name} {command}")

    def start() -> None:
        arguments = shlex.join(ctr_run_arguments(service))
        host.run(f": > /root/log; (set +e; ctr run --rm {arguments}; echo exit $?) &> /root/log < /dev/null &")
        wait_for(lambda: re.search('"event": "ready"|^exit', host.run("cat /root/log"), re.MULTILINE), "the start")
        log = host.run("cat /root/log")
        assert '"event": "ready"' in log, log

    def served_certificate() -> str:
        pid = host.run("ctr tasks list | tail -n 1").split()[1]
        connect = f"nsenter --net --target {pid} openssl s_client -connect 127.0.0.1:8200"
        return host.run(f"{connect} -CAfile /volumes/data/config/tls/ca.crt -verify_return_error | openssl x509")

    start()
    assert re.search(r"(?s)Uid:\s8200\s.*CapBnd:\s0+\n.*NoNewPrivs:\s1", inside("cat /proc/1/status"))
    keys = json.loads(inside("holdfast operator init -key-shares=1 -key-threshold=1 -format=json"))
    unseal = f"holdfast operator unseal {keys['unseal_keys_b64'][0]}"
    holdfast = f"env HOLDFAST_TOKEN={keys['root_token']} holdfast"
    health_check = shlex.join(service["healthcheck"]["test"][1:])
    assert inside(f"sh -c '{health_check} > /dev/null; echo $?'") == "2"
    inside(unseal)
    inside(health_check)
    inside("vault status")
    inside(f"{holdfast} kv put secret/app password=correct-horse")
    snapshot = wait_for(lambda: inside(f"find {VOLUME}/snapshots -name '*.hfsnap'"), "a scheduled snapshot")
    inside(f"{holdfast} operator raft snapshot inspect {snapshot}")

    first = served_certificate()
    inside(f"holdfastd certs renew {VOLUME}/config/tls node-1")
    host.run(f"ctr tasks kill --signal HUP {name}")
    renewed = host.run("cat /volumes/data/config/tls/node-1.crt")
    assert renewed != first
    wait_for(lambda: served_certificate() == renewed, "the node serves the renewed certificate")

    for signal, code in (("TERM", 0), ("KILL", 137)):
        host.run(f"ctr tasks kill --signal {signal} {name}")
        assert wait_for(lambda: host.run("grep ^exit /root/log"), "the container is removed") == f"exit {code}"
        start()
        inside(unseal)
        assert inside(f"{holdfast} kv get -field=password secret/app") == "correct-horse"
        assert served_certificate() == renewed


@pytest.mark.parametrize("engine", ENGINES)
def test_recipe_works_with_podman(host: Machine, engine: str) -> None:
    for program in ("podman", "podman-compose"):
        require(program)

    def run(script: str, stdin: str = "") -> str:
        return host.run(f"cd; {ENGINES[engine]}\n{script}", stdin=stdin)

    def check(code: str, expected: str) -> bool:
        check_output(run(code), expected)
        return True

    def wait_until_listening() -> None:
        wait_for(lambda: '"event": "ready"' in run("docker logs holdfast-node 2>&1"), "the node starts")

    def served_certificate() -> str:
        return run("openssl s_client -connect 127.0.0.1:8200 -CAfile ca.crt -verify_return_error | openssl x509")

    host.run(PODMAN_SETUP)
    wait_for(lambda: run("docker version"), "Podman's service starts")
    # There is no terminal, so the key, the token and the secret come from standard input.
    replacements = {
        "docker exec -it holdfast-node holdfast kv": "printf s3cr3t | docker exec -it holdfast-node holdfast kv",
        "exec -it": "exec -i",
        "operator unseal\n": "operator unseal -\n",
        "holdfast login\n": "holdfast login -\n",
        ".oci.tar\n": f".oci.tar\ndocker tag {BUILT_IMAGE} {RELEASE_IMAGE}\n",
    }
    start, init, unseal, store, connect, snapshots, renew, recreate = (
        step[1:] for step in steps("../recipes/docker", replacements)
    )

    check(*start)
    wait_until_listening()
    printed = run(init[0])
    keys = re.findall(r"Unseal Key \d: (\S+)", printed)[:3]
    (token,) = re.findall(r"Root Token: (\S+)", printed)
    for key in keys:
        run(unseal[0], key)
    run(store[0], token)
    check(*connect)
    assert run("ss --no-header --listening --tcp --numeric").split()[3::5] == ["127.0.0.1:8200"]
    assert not run(f"docker exec holdfast-node grep -rlF -e {token} -e s3cr3t {VOLUME} || [[ $? == 1 ]]")
    wait_for(partial(check, *snapshots), "a scheduled snapshot")

    first = served_certificate()
    check(*renew)
    wait_for(lambda: served_certificate() != first, "the node serves the renewed certificate")

    show_container = "docker inspect --format {{.Id}} --type container holdfast-node"
    before = run(show_container)
    check(*recreate)
    assert run(show_container) != before
    wait_until_listening()
    for key in keys:
        run(unseal[0], key)
    url = "https://127.0.0.1:8200/v1/secret/data/myapp/api"
    assert "s3cr3t" in run(f"curl -fsS --cacert ca.crt -H X-Vault-Token:{token} {url}")

    # This Podman has no DNS server for the project's network.
    (container,) = json.loads(run("docker inspect --type container holdfast-node"))
    ((network, endpoint),) = container["NetworkSettings"]["Networks"].items()
    neighbor = f"--network {network} --add-host holdfast:{endpoint['IPAddress']} -v /root/ca.crt:/ca.crt:ro"
    variables = f"-e HOLDFAST_ADDR=https://holdfast:8200 -e HOLDFAST_CACERT=/ca.crt -e HOLDFAST_TOKEN={token}"
    read = f"--entrypoint holdfast {RELEASE_IMAGE} kv get -field=api_key secret/myapp/api"
    assert run(f"docker run --rm {neighbor} {variables} {read}") == "s3cr3t"
