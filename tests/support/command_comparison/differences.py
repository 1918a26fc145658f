"""Finds the differences between two observations. Ours may have more fields and rows, and other random values."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

import yaml
from support.command_comparison.runs import Observation

_RANDOM_TEXT = re.compile(
    r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z| \+0000 UTC)"
    r"|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b"
    r"|\b(hv|hf)[sbr]\.[\w-]+"
    r"|\b(auth_)?[a-z-]+_[0-9a-f]{8}\b"
    r"|(https?://)?127\.0\.0\.1:\d+"
    r"|\bnode-1\b|\bv[\d.]+\+builtin(\.vault)?"
    r"|(?<=/creds/otp/)\S+|(?<=/creds/NAME/)\S+"
)
_RANDOM_FIELD = re.compile(
    r"(.*[ _])?(accessor|id|uuid|nonce|time|date|since|index|term|count|encryptions|token|key( \d)?|otp|name|node)"
    r"|otp length|otp_length|(unseal_|recovery_)?keys_(b64|hex|base64)"
    r"|(running_plugin_)?version|leader|voters|last[ _]\w+",
)
"""The names of fields and rows whose values are random, or identify the server."""

_REMAINING_TTLS = {
    "768h": r"\b(767h5\dm(\d+s)?|2764\d{3})\b",
    "2h": r"\b(1h5\dm(\d+s)?|71\d\d|7200)\b",
    "1h": r"\b(5\dm(\d+s)?|35\d\d|3600)\b",
}
"""The TTLs of the corpus, which have run down a little when they are read."""

_PHRASES = re.compile(
    r"Code: \d+|No \w+ found at \S+|No policy named: \S+|Vault is already initialized|Vault is sealed"
)


def find_differences(vault: Observation, ours: Observation) -> Iterator[str]:
    """Yield each difference as `aspect: detail`."""
    if "Traceback (most recent call last)" in ours.err:
        yield f"crash: {ours.err}"
    if vault.code != ours.code:
        yield f"exit code: {ours.code} instead of {vault.code}"
    yield from (f"output: {detail}" for detail in _compare_output(vault.out, ours.out))
    yield from (f"error: lacks {phrase}" for phrase in _PHRASES.findall(vault.err) if phrase not in ours.err)
    expected = _request_facts(vault)
    sent = _request_facts(ours)
    yield from (f"requests: lacks {fact}" for fact in sorted(expected - sent))
    yield from (f"requests: adds {fact}" for fact in sorted(sent - expected))
    yield from (f"state: {detail}" for detail in _compare_values(vault.state, ours.state, ""))


def _request_facts(observation: Observation) -> set[str]:
    facts = set()
    for request in observation.requests:
        operation, path, *parameters = request.split(" ")
        facts |= {f"{operation} {_mask(path.rstrip('/'))}", *(f"the parameter {name}" for name in parameters)}
    return facts


def _compare_output(expected: str, actual: str) -> Iterator[str]:
    if (value := _parse(expected)) is not None:
        yield from _compare_values(value, _parse(actual), "")
    else:
        wanted, lines = _lines(expected), _lines(actual)
        yield from (f"lacks the line {line}" for line in wanted if line not in lines)
        if not re.search(r"\S {3,}\S", expected):  # only a table may have more
            yield from (f"adds the line {line}" for line in lines if line not in wanted)
    if expected and actual and expected.endswith("\n") != actual.endswith("\n"):
        yield "differs in its final newline"


def _parse(text: str) -> Any:
    """Return the object or the list of JSON or YAML output, or None."""
    try:
        if text.startswith(("{", "[")):
            return json.loads(text)
        return yaml.safe_load(text) if re.match(r"- |[\w/.-]+:( |\n)(?! {5})", text) else None
    except ValueError, yaml.YAMLError:
        return None


def _lines(text: str) -> list[str]:
    lines = []
    for line in filter(str.strip, text.splitlines()):
        label, *cells = re.split(r"(?<=:) +|(?<!:) {2,}", re.sub("(-){3,}|(=){2,}", r"\1\2", line.strip()))
        is_random = len(cells) == 1 and cells != ["n/a"] and _RANDOM_FIELD.fullmatch(label.rstrip(":").lower())
        lines.append(_mask(" | ".join([label, *(["*"] if is_random and cells != ["Value"] else cells)])))
    return lines


def _mask(text: str) -> str:
    text = _RANDOM_TEXT.sub("*", text)
    for rounded, remaining in _REMAINING_TTLS.items():
        text = re.sub(remaining, rounded, text)
    return text


def _compare_values(expected: Any, actual: Any, path: str) -> Iterator[str]:
    if isinstance(expected, Mapping) and isinstance(actual, Mapping):
        for name, value in expected.items():
            if name in actual:
                yield from _compare_values(value, actual[name], f"{path}.{name}")
            else:
                yield f"lacks {path}.{name}"
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for pair in zip(expected, actual, strict=True):
            yield from _compare_values(*pair, f"{path}[]")
    elif _describe(expected, path) != _describe(actual, path):
        yield f"{path or '.'} is {_describe(actual, path)} instead of {_describe(expected, path)}"


def _describe(value: Any, path: str) -> str:
    name = path.rpartition(".")[2].removesuffix("[]").lower()
    if isinstance(value, Mapping) or (value and isinstance(value, list)):
        return "an object" if isinstance(value, Mapping) else f"a list of {len(value)}"
    if name == "warnings":
        return "text"
    if isinstance(value, str) and value and (_RANDOM_FIELD.fullmatch(name) or (name == "keys" and len(value) > 40)):
        return "text"
    if type(value) is int and name != "version" and _RANDOM_FIELD.fullmatch(name):
        return "a number"
    return _mask(json.dumps(value, default=str))
