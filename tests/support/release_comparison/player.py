"""Sends the steps of a sequence to a node, and tries what each token that it receives can do."""

import contextlib
import json
import shlex
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from urllib.parse import parse_qsl, quote, urlencode

from botocore.auth import SIGV4_TIMESTAMP, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from support.histories.dice import ADDRESSES
from support.histories.observer import SECRETS
from support.pytest_plugins.modes import SETTING
from support.release_comparison.fields import flatten
from support.release_comparison.installation import AZURE_DOMAIN, Installation, Reply
from support.release_comparison.judge import Outcome, Run
from support.release_comparison.scripts import AWS, COMMAND, METHODS
from support.release_comparison.sequences import RequestSequence
from support.virtual.races.plugin_areas import _CLIENT
from support.virtual.races.steps import Step, read, write

from holdfast.core.request import RawBody, Response

_UNKNOWN_ROUTE = ("unsupported path", "the mount has no such path", "this path has no operation")

_PROBES = (
    *(read("auth/token/lookup-self").using(source=address) for address in ADDRESSES),
    *map(read, SECRETS),
    write("sys/capabilities-self", paths=["kv/data/a/x", "auth/token/create", "sys/mounts"]),
)

_CAPABILITIES = {
    "GET": {"read"},
    "LIST": {"list"},
    "POST": {"create", "update"},
    "PUT": {"create", "update"},
    "PATCH": {"patch"},
    "DELETE": {"delete"},
}


def create_restricted_tokens(node: Installation, root_token: str) -> dict[str, str]:
    """Return a token for each HTTP method, by placeholder, that has every capability except the method's."""
    tokens = {}
    for method, withheld in _CAPABILITIES.items():
        name = f"without-{method.lower()}"
        granted = sorted({"sudo"}.union(*_CAPABILITIES.values()) - withheld)
        policy = f'path "*" {{ capabilities = {json.dumps(granted)} }}'
        node.require("POST", f"sys/policies/acl/{name}", root_token, policy=policy)
        created = node.require("POST", "auth/token/create", root_token, policies=[name], no_default_policy=True)
        tokens[f"<token without {method}>"] = created["auth"]["client_token"]
    return tokens


@dataclass
class ClientState:
    """What a client keeps across the upgrade."""

    values: dict[str, str]
    """By placeholder."""
    tokens: dict[int, str] = field(default_factory=dict)
    """By the number of the step that issued each."""
    omitted: set[str] = field(default_factory=set)
    """The labels of the requests that it does not send."""


class Player:
    def __init__(self, node: Installation, root_token: str, sequence: RequestSequence, state: ClientState) -> None:
        self._node = node
        self._root_token = root_token
        self._sequence = sequence
        self._state = state
        self._outcomes: dict[str, Outcome] = {}
        self._repeated: set[str] = set()

    def play_until_upgrade(self) -> Run:
        sequence = self._sequence
        self._set_mode()
        if sequence.namespace:
            self._node.require("POST", f"sys/namespaces/{sequence.namespace}", self._root_token)
        for number in range(sequence.upgrade_at):
            self._play(number)
        return self._outcomes

    def play_from_upgrade(self) -> Run:
        self._set_mode()
        self._probe("upgrade", self._state.tokens)
        for number in range(self._sequence.upgrade_at, len(self._sequence.steps)):
            auth = self._play(number).json.get("auth")
            if number in self._state.tokens and not auth.get("num_uses"):  # the next steps need those uses
                self._probe("issue", [number])
            self._repeat_without_capability(number)
        self._probe("end", self._state.tokens)
        return self._outcomes

    def _set_mode(self) -> None:
        self._node.require("POST", SETTING, self._root_token, enabled=self._sequence.vault_mode)

    def _play(self, number: int) -> Reply:
        step = self._sequence.steps[number]
        reply = self._record(str(number), step)
        for placeholder, select in step.saves.items():
            with contextlib.suppress(LookupError, TypeError, ValueError):  # a variation has made the step fail
                if value := select(_to_response(reply)):
                    self._state.values[placeholder] = value
        token = (reply.json.get("auth") or {}).get("client_token")
        if token and token not in self._state.tokens.values():
            self._state.tokens[number] = token
            self._state.values[f"<token of step {number}>"] = token
        return reply

    def _probe(self, occasion: str, numbers: Iterable[int]) -> None:
        for number in numbers:
            for index, probe in enumerate(_PROBES):
                self._record(f"{number}.{occasion}.{index}", probe.using(token=f"<token of step {number}>"))

    def _repeat_without_capability(self, number: int) -> None:
        """Most samples use the root token, which cannot show that a route requires less than before."""
        step = self._sequence.steps[number]
        method = METHODS.get(step.operation, step.operation)
        outcome = self._outcomes.get(str(number))
        if not (outcome and outcome.is_root and outcome.is_success):
            return
        if method in _CAPABILITIES and outcome.request not in self._repeated:
            self._repeated.add(outcome.request)
            self._record(f"{number}.restricted", step.using(token=f"<token without {method}>"))

    def _record(self, label: str, step: Step) -> Reply:
        if label in self._state.omitted:
            return Reply(code=0, text="", headers={})
        resolved = step.resolve(self._state.values)
        if step.operation == COMMAND:
            reply = self._run_command(resolved)
            body = ({} if reply.code else reply.json) | {"exit_code": reply.code}
        else:
            reply = self._send_to_aws(resolved) if step.operation == AWS else self._send(resolved)
            body = {"body.status" if name == "status" else name: value for name, value in reply.json.items()}
            body["status"] = reply.code
            body["Content-Type"] = reply.headers.get("Content-Type")
            body["X-Holdfast-Error"] = dict(parse_qsl(reply.headers.get("X-Holdfast-Error", "")))
        self._outcomes[label] = Outcome(
            request=f"{METHODS.get(step.operation, step.operation)} {step.path}",
            fields=flatten(json.loads(json.dumps(body).replace(f"v{self._node.version}", "<version>"))),
            details=" ".join(f"{json.dumps(part):.400}" for part in (step.data, step.options) if part),
            is_write=step.operation not in ("read", "list") and not step.path.startswith(("read ", "list ")),
            is_unknown_route=reply.code in (404, 405) and any(text in reply.text for text in _UNKNOWN_ROUTE),
            is_root="token" not in step.options,
        )
        return reply

    def _run_command(self, step: Step) -> Reply:
        environment = {
            "HOLDFAST_TOKEN": step.options.get("token", self._root_token),
            "HOLDFAST_NAMESPACE": self._sequence.namespace,
            "HOLDFAST_FORMAT": "json",
        }
        return self._node.run_command(shlex.split(step.path), json.dumps(step.data), environment)

    def _send(self, step: Step) -> Reply:
        method = METHODS.get(step.operation, step.operation)
        namespace = self._sequence.namespace
        token = step.options.get("token", self._root_token)
        has_body = method in ("POST", "PUT", "PATCH")
        query = {} if has_body else {k: v if isinstance(v, str) else json.dumps(v) for k, v in step.data.items()}
        headers = {"Content-Type": "application/json"}
        if step.path.startswith("/"):
            path = step.path
            query["api-version"] = "7.5"
            headers |= {"Host": f"{namespace}.{AZURE_DOMAIN}".lstrip("."), "Authorization": f"Bearer {token}"}
        else:
            path = f"/v1/{step.path}"
            headers |= {"X-Vault-Namespace": namespace, "X-Vault-Token": token}
            if method == "PATCH":
                headers["Content-Type"] = "application/merge-patch+json"
        if "wrap_ttl_s" in step.options:
            headers["X-Vault-Wrap-TTL"] = str(step.options["wrap_ttl_s"])
        chain = step.options.get("certificates")
        return self._node.send(
            method,
            f"{quote(path)}?{urlencode(query)}".removesuffix("?"),
            json.dumps(step.data) if has_body else "",
            headers,
            source=step.options.get("source", ADDRESSES[0]),
            certificate="".join((_CLIENT.key_pem, *chain)) if chain else "",
        )

    def _send_to_aws(self, step: Step) -> Reply:
        """Sign with the node's time, which `SigV4Auth.add_auth` cannot."""
        body = json.dumps(step.data)
        timestamp = datetime.fromtimestamp(self._node.now_s, UTC).strftime(SIGV4_TIMESTAMP)
        headers = {
            "Host": "localhost",
            "Content-Type": "application/x-amz-json-1.1",
            "X-Amz-Target": f"secretsmanager.{step.path}",
            "X-Amz-Date": timestamp,
        }
        request = AWSRequest("POST", "https://localhost/", headers, body)
        request.context["timestamp"] = timestamp
        signer = SigV4Auth(Credentials(*step.options["token"].split(" ")), "secretsmanager", "us-east-1")
        signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        signed = signer.signed_headers(signer.headers_to_sign(request))
        authorization = f"Credential={signer.scope(request)}, SignedHeaders={signed}, Signature={signature}"
        headers["Authorization"] = f"AWS4-HMAC-SHA256 {authorization}"
        return self._node.send("POST", "/", body, headers, source=step.options.get("source", ADDRESSES[0]))


def _to_response(reply: Reply) -> Response:
    """Return the form from which the samples select their placeholders."""
    raw = RawBody(content_type="", body=reply.text.encode("latin-1"), headers=tuple(reply.headers.items()))
    return Response(raw=raw, **{name: reply.json.get(name) for name in ("data", "auth", "wrap_info", "lease_id")})
