"""Finds secrets by their format: prefixed tokens, private keys, and passwords in URLs."""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from holdfast.client.scanning.names import can_be_secret


class SecretMatch(NamedTuple):
    """The location and kind of a secret in a text. `name` is its name in the text, or empty."""

    start: int
    end: int
    kind: str
    name: str = ""


_FORMS: Sequence[tuple[str, Sequence[str], str]] = (
    ("AWS access key", ("AKIA", "ASIA"), r"(?:AKIA|ASIA)[A-Z2-7]{16}"),
    ("GitHub token", ("ghp_", "gho_", "ghu_", "ghs_", "ghr_"), r"gh[pousr]_[A-Za-z0-9]{36,255}"),
    ("GitHub token", ("github_pat_",), r"github_pat_[A-Za-z0-9_]{82}"),
    ("GitLab token", ("glpat-", "gldt-", "glrt-"), r"gl(?:pat|dt|rt)-[A-Za-z0-9_-]{20,300}"),
    ("Slack token", ("xox", "xapp-"), r"(?:xox[abeoprs]|xapp)-[A-Za-z0-9-]{10,250}"),
    ("Slack webhook", ("hooks.slack.com",), r"https://hooks\.slack\.com/services/T\w{6,20}/B\w{6,20}/\w{20,40}"),
    ("Stripe key", ("k_live_", "k_test_"), r"[rs]k_(?:live|test)_[A-Za-z0-9]{16,250}"),
    ("Stripe key", ("whsec_",), r"whsec_[A-Za-z0-9+/]{32,100}"),
    ("Google API key", ("AIza",), r"AIza[A-Za-z0-9_-]{35}"),
    ("Google client secret", ("GOCSPX-",), r"GOCSPX-[A-Za-z0-9_-]{28}"),
    ("Azure storage key", ("AccountKey=",), r"(?<=AccountKey=)[A-Za-z0-9+/]{86}=="),
    ("SendGrid key", ("SG.",), r"SG\.[A-Za-z0-9_-]{22}\.[A-Za-z0-9_-]{43}"),
    ("npm token", ("npm_",), r"npm_[A-Za-z0-9]{36}"),
    ("PyPI token", ("pypi-AgE",), r"pypi-AgE[A-Za-z0-9_-]{50,300}"),
    ("DigitalOcean token", ("_v1_",), r"do[opr]_v1_[0-9a-f]{64}"),
    ("Hugging Face token", ("hf_",), r"hf_[A-Za-z]{34}"),
    ("Telegram bot token", (":AA",), r"[0-9]{8,10}:AA[A-Za-z0-9_-]{33}"),
    ("Vault token", ("hvs.", "hvb.", "hvr."), r"hv[sbr]\.[A-Za-z0-9_-]{24,300}"),
    ("Holdfast token", ("hfs.", "hfb."), r"hf[sb]\.[A-Za-z0-9_-]{24,300}"),
    ("API key", ("sk-",), r"sk-[A-Za-z0-9_-]{32,250}"),
    ("age key", ("AGE-SECRET-KEY-",), r"AGE-SECRET-KEY-1[A-Z0-9]{58}"),
    ("JSON Web Token", ("eyJ",), r"eyJ[\w-]{10,4000}\.eyJ[\w-]{10,8000}\.[\w-]{16,2000}"),
)
"""Each token's kind, substrings used as a fast prefilter, and pattern."""

_TOKENS = [(kind, begins, re.compile(rf"{form}(?![A-Za-z0-9_+=-])", re.ASCII)) for kind, begins, form in _FORMS]

_BEFORE = re.compile(r"[A-Za-z0-9_/+.-]")
"""Characters that cannot precede a token. Checked separately, so that each pattern starts with a literal."""

_PRIVATE_KEY = re.compile(
    r"-----BEGIN (?P<type>[A-Z0-9 ]{0,40}PRIVATE KEY(?: BLOCK)?)-----"
    r"[A-Za-z0-9+/=\s\\:,.()-]{40,20000}?-----END (?P=type)-----"
)

_PASSWORD_IN_ADDRESS = re.compile(
    r"\b[A-Za-z][A-Za-z0-9+.-]{1,30}://[^\s:/@'\"<>`]{0,256}:(?P<password>[^\s/@'\"<>`]{3,256})@[\w\[]"
)


def tokens(text: str) -> Iterator[SecretMatch]:
    """Yield everything whose format identifies it as a secret."""
    for match in _PRIVATE_KEY.finditer(text):
        yield SecretMatch(match.start(), match.end(), "private key")
    for kind, begins, form in _TOKENS:
        if any(begin in text for begin in begins):
            for match in form.finditer(text):
                apart = not _BEFORE.match(text, match.start() - 1) if match.start() else True
                if apart and "EXAMPLE" not in match[0]:  # as in AWS's documentation
                    yield SecretMatch(match.start(), match.end(), kind)
    for match in _PASSWORD_IN_ADDRESS.finditer(text):
        if can_be_secret("password", match["password"]):
            yield SecretMatch(match.start("password"), match.end("password"), "password in an address")
