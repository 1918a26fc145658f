"""Finds unnamed secrets in command lines: `curl -u amy:…`, `mysql -p…`, `Authorization: Bearer …`."""

import re
from collections.abc import Iterator

from holdfast.client.scanning.names import can_be_secret
from holdfast.client.scanning.tokens import SecretMatch

_REST = r"[^\n]{0,300}?\s"
_VALUE = r"(?P<value>[^\s\"'|;&]{1,1000})"

_FORMS = (
    (
        "authorization",
        re.compile(rf"(?i:authorization)[\"']?\s{{0,4}}[:=,]\s{{0,4}}[\"']?(?i:bearer|basic|token)\s{_VALUE}"),
    ),
    ("curl", re.compile(rf"\bcurl\b{_REST}(?:-u|--user)[ =]?[\"']?[\w.@-]{{1,64}}:{_VALUE}")),
    ("login", re.compile(rf"\b(?:docker|podman|helm registry) login\b{_REST}(?:-p|--password)[ =]?[\"']?{_VALUE}")),
    ("mysql", re.compile(rf"\bmysql(?:dump|admin)?\b{_REST}-p[\"']?{_VALUE}")),
    ("ConvertTo-SecureString", re.compile(rf"(?i:ConvertTo-SecureString)\s(?:-String\s)?[\"']{_VALUE}[\"']")),
)
"""Pairs of a case-insensitive keyword, used as a fast prefilter, and a pattern."""


def command_lines(text: str) -> Iterator[SecretMatch]:
    """Yield the credentials in known commands and headers."""
    lowered = text.lower()
    for word, form in _FORMS:
        if word.lower() in lowered:
            for match in form.finditer(text):
                if can_be_secret("password", match["value"]):
                    yield SecretMatch(match.start("value"), match.end("value"), "secret of a command line")
