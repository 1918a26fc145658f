"""`rotate-root` of the cloud auth methods, against a provider on loopback that accepts only the keys that it has."""

import base64
import json
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any
from urllib.parse import parse_qs

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.node.attention import attention_items
from support.node.core_node import CoreNode
from support.node.jobs import LeaderJobs
from support.node.legacy_obligations import legacy_obligations
from support.node.obligations import listed_objects, work_for

from holdfast.auth.aws import AwsMethod
from holdfast.auth.azure import AzureMethod
from holdfast.auth.gcp import GcpMethod
from holdfast.core.plugin.helpers.credentials.key_rotation import PROPAGATION_S
from holdfast.engines.aws import AwsEngine
from holdfast.proto.errors import FailedPrecondition, HoldfastError

PEM = rsa.generate_private_key(65537, 2048).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
METHODS = {"aws": AwsMethod, "azure": AzureMethod, "gcp": GcpMethod}


class Provider:
    """IAM, Microsoft Graph and Google's IAM. A key's secret is its name followed by -secret."""

    url: str

    def __init__(self) -> None:
        self.keys, self.unpropagated, self.is_read_only = {"old"}, set[str](), False
        self.propagates_after_rejection = False

    def answer(self, asked: ReceivedRequest) -> tuple[int, bytes]:
        form = {name: values[0] for name, values in parse_qs(asked.body.decode()).items()}
        if "assertion" in form:
            caller = jwt.get_unverified_header(form["assertion"])["kid"]
        elif "client_secret" in form:
            caller = form["client_secret"].removesuffix("-secret")
        else:
            caller = asked.headers["Authorization"].split()[1].removeprefix("Credential=").partition("/")[0]
        if caller not in self.keys - self.unpropagated or (self.is_read_only and asked.path != "/token"):
            if self.propagates_after_rejection:
                self.unpropagated.clear()
            return 403, b"<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>"
        result = self._serve(asked, form, caller)
        return 200, (result if isinstance(result, str) else json.dumps(result)).encode()

    def _serve(self, asked: ReceivedRequest, form: dict[str, str], caller: str) -> Any:
        last = asked.path.rpartition("/")[2]
        if form.get("Action") == "ListAccessKeys":
            return "<R><ListAccessKeysResult><AccessKeyMetadata/></ListAccessKeysResult></R>"
        if last == "token":
            return {"access_token": caller}
        if last.startswith("applications"):
            return {"passwordCredentials": [{"keyId": f"id-{key}", "hint": key[:3]} for key in self.keys]}
        if last in ("keys", "addPassword") or form.get("Action") == "CreateAccessKey":
            self.keys.add("new")
            key = "<AccessKey><AccessKeyId>new</AccessKeyId><SecretAccessKey>new-secret</SecretAccessKey></AccessKey>"
            return {
                "keys": {"privateKeyData": base64.b64encode(json.dumps(self.key_file("new")).encode()).decode()},
                "addPassword": {"keyId": "id-new", "secretText": "new-secret"},
            }.get(last, f"<R><CreateAccessKeyResult>{key}</CreateAccessKeyResult></R>")
        if last == "removePassword":
            last = json.loads(asked.body)["keyId"].removeprefix("id-")
        self.keys.remove(form.get("AccessKeyId", last))
        return "<R/>" if "Action" in form else {}

    def key_file(self, key: str) -> dict[str, str]:
        return {"client_email": "a@b", "private_key": PEM, "private_key_id": key, "token_uri": f"{self.url}/token"}

    def config(self, kind: str, key: str = "old") -> tuple[str, dict[str, Any]]:
        if kind == "aws":
            return "auth/aws/config/client", {"iam_endpoint": self.url, "access_key": key, "secret_key": "s"}
        if kind == "gcp":
            return "auth/gcp/config", {"custom_endpoint": {"iam": self.url}, "credentials": self.key_file(key)}
        urls = {"graph_url": self.url, "token_url": f"{self.url}/token"}
        application = {"client_id": "app", "client_secret": f"{key}-secret"}
        return "auth/azure/config", {"tenant_id": "t", "resource": "r", **application, **urls}


@pytest.fixture
def provider() -> Iterator[Provider]:
    served = Provider()
    with stub_http_server(served.answer) as served.url:
        yield served


async def configured(provider: Provider, kind: str) -> CoreNode:
    node = await CoreNode(methods=[METHODS[kind]()]).bootstrap()
    node.jobs = LeaderJobs(node, [], [METHODS[kind]()])
    await node.ask("update", f"sys/auth/{kind}", {"type": kind})
    await node.ask("update", *provider.config(kind))
    return node


async def rotate(node: CoreNode, kind: str) -> Any:
    return await node.ask("update", f"auth/{kind}/{'' if kind == 'azure' else 'config/'}rotate-root")


async def run_periodic(node: CoreNode, kind: str) -> None:
    work = node.periodic_work(METHODS[kind]())
    for _ in range(3):
        node.time += PROPAGATION_S
        while await work.step():
            pass


@pytest.mark.parametrize("kind", METHODS)
async def test_the_previous_key_is_deleted_only_once_the_new_one_works(provider: Provider, kind: str) -> None:
    node, provider.unpropagated = await configured(provider, kind), {"new"}
    assert "new-secret" not in repr((await rotate(node, kind), await node.ask("read", provider.config(kind)[0])))
    await run_periodic(node, kind)
    assert provider.keys == {"old", "new"}
    with pytest.raises(FailedPrecondition, match="previous key"):
        await rotate(node, kind)
    (item,) = await attention_items(node)
    assert (item["path"], bool(item["last_error"])) == (provider.config(kind)[0], True)
    provider.unpropagated = set()
    await run_periodic(node, kind)
    assert (provider.keys, await attention_items(node)) == ({"new"}, [])


async def test_a_rotated_azure_secret_is_listed_before_it_expires(provider: Provider) -> None:
    node = await configured(provider, "azure")
    await rotate(node, "azure")
    await run_periodic(node, "azure")
    node.time += 160 * 86_400
    assert [item["reason"] for item in await attention_items(node)] == ["expiring"]
    await node.ask("update", *provider.config("azure"))
    assert await attention_items(node) == []


async def test_azure_deletes_no_secret_that_it_cannot_tell_from_the_previous_one(provider: Provider) -> None:
    node = await configured(provider, "azure")
    provider.keys.add("older")
    await rotate(node, "azure")
    await run_periodic(node, "azure")
    assert provider.keys == {"old", "older", "new"}
    provider.keys.remove("old")
    await run_periodic(node, "azure")
    assert provider.keys == {"older", "new"}
    await rotate(node, "azure")


@pytest.mark.parametrize("kind", METHODS)
async def test_a_rejected_rotation_keeps_the_key(provider: Provider, kind: str) -> None:
    node, provider.is_read_only = await configured(provider, kind), True
    with pytest.raises(HoldfastError):
        await rotate(node, kind)
    provider.is_read_only = False
    await run_periodic(node, kind)
    await rotate(node, kind)
    assert provider.keys == {"old", "new"}


@pytest.mark.parametrize("kind", METHODS)
async def test_a_key_that_an_operator_has_written_again_is_not_deleted(provider: Provider, kind: str) -> None:
    node = await configured(provider, kind)
    await rotate(node, kind)
    await node.ask("update", *provider.config(kind))
    await run_periodic(node, kind)
    assert "old" in provider.keys


@pytest.mark.parametrize("kind", METHODS)
@pytest.mark.parametrize("is_legacy", [True, False])
async def test_previous_key_is_deleted_after_the_method_is_disabled(
    provider: Provider, kind: str, is_legacy: bool
) -> None:
    node = await configured(provider, kind)
    with legacy_obligations() if is_legacy else nullcontext():
        await rotate(node, kind)
    provider.unpropagated = {"new"}
    node.time += PROPAGATION_S
    await node.ask("delete", f"sys/auth/{kind}")
    assert len(await attention_items(node)) == 1
    provider.unpropagated = set()
    await work_for(node, 1)
    assert provider.keys == {"new"}


async def test_key_of_an_interrupted_rotation_is_listed(provider: Provider, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await configured(provider, "gcp")
    monkeypatch.setattr(provider, "key_file", lambda _key: {})
    with pytest.raises(HoldfastError):
        await rotate(node, "gcp")
    await work_for(node, 2)
    assert provider.keys == {"old", "new"}
    assert "unfinished rotate-root" in str(await listed_objects(node, "left_in_place"))


@pytest.mark.parametrize("kind", METHODS)
async def test_disabling_the_method_waits_for_the_new_key_to_propagate(provider: Provider, kind: str) -> None:
    node = await configured(provider, kind)
    await rotate(node, kind)
    provider.unpropagated = {"new"}
    provider.propagates_after_rejection = True
    await node.ask("delete", f"sys/auth/{kind}")
    assert provider.keys == {"new"}


async def test_disabling_the_aws_engine_waits_for_the_new_key_to_propagate(provider: Provider) -> None:
    node = await CoreNode(engines=[AwsEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/aws", {"type": "aws"})
    await node.ask("update", "aws/config/root", provider.config("aws")[1])
    await node.ask("update", "aws/config/rotate-root")
    provider.unpropagated = {"new"}
    provider.propagates_after_rejection = True
    await node.ask("delete", "sys/mounts/aws")
    assert provider.keys == {"new"}


async def test_disabling_the_method_keeps_a_previous_key_that_was_configured_again(provider: Provider) -> None:
    node = await configured(provider, "gcp")
    await rotate(node, "gcp")
    await node.ask("update", *provider.config("gcp"))
    await node.ask("delete", "sys/auth/gcp")
    assert provider.keys == {"old", "new"}


async def test_previous_key_is_deleted_after_a_fast_clock_is_corrected(provider: Provider) -> None:
    node = await configured(provider, "azure")
    await rotate(node, "azure")
    node.time -= 1e7
    for _ in range(2):
        await run_periodic(node, "azure")
    assert provider.keys == {"new"}
