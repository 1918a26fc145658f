"""Heuristics for whether a name indicates a secret and whether a value can be one. Does no I/O."""

import re
from functools import lru_cache

VALUE_CHARS_MIN = 6

_SENSITIVE = re.compile(
    r"pass(?:word|wd|phrase|code)|pwd|secret|token|credential"
    r"|(?:api|auth|access|account|private|encryption|master|signing|shared|session|secure)[_.-]?key"
)

_DESCRIPTIVE = re.compile(
    r"(?:file|path|folder|endpoint|host|name|type|length|size|count|limit|policy|policies|expir[a-z]+|timeout|field|label"
    r"|prompt|placeholder|regex|pattern|help|hint|message|error|title|enabled|required|variable|header|version"
    r"|algorithm|format|prefix|suffix|scope|hash|digest|engine|manager|store|provider|class|description|rotation|reset"
    r"|strength|tokens|cidr|usage|mount|role|kind|(?:^|[_.-])(?:dir|url|uri|id|ttl|len|min|max|env|var|ref|arn|text))s?$"
)
"""Suffixes of names that describe a secret rather than hold one."""

_NOT_SECRET = re.compile(r"public|publishable|csrf|xsrf|tokeniz|secretary")

_REFERENCE = re.compile(
    r"\$[\w{(]|%[\w(]|\{\{|\{[^{}]*\}$|<[^<>]*>$|[\[(]|!(?:vault|Ref|Sub|GetAtt|ImportValue|env|secret|include)\b"
    r"|@Microsoft\.KeyVault|ENC[\[(]|ref\+|vault:|arn:aws|op://|secret://|file:|env[:.]|process\.|os\.|https?://",
    re.IGNORECASE,
)
"""Prefixes of values that refer to a secret stored elsewhere."""

_TEMPLATE = re.compile(r"\$\{|\$\(|\{[A-Za-z_][\w.]*\}|\{\{")

_PLACEHOLDER = re.compile(
    r"(?:your|my|some|the|insert|enter|put|add|use|no|not|see|fake|dummy|sample|example|test)[-_ ].*"
    r"|(?:change[-_ ]?(?:me|it|this)|placeholder|redacted|hidden|masked|removed|example|sample|dummy|fake|todo|tbd|none"
    r"|null|undefined|unset|default|optional|required|string|bytes|bearer|basic|false)\W{0,3}\d{0,4}|(.)\1+|[*.x_#?/-]+|#[0-9a-f]{3,8}|.*EXAMPLE.*",
    re.IGNORECASE,
)

_SENTENCE = re.compile(r"[^\W\d_]{2,} [^\W\d_]{2,}|^\S+ \S+$")
_CODE = re.compile(r"[\w.]+\(|[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)+$|[A-Za-z_]\w*\[")
_PATH = re.compile(r"(?:~|\.{1,2}|[A-Za-z]:)?(?:[/\\][A-Za-z.][\w.-]{0,40}){2,20}[/\\]?")


@lru_cache(maxsize=10_000)
def is_sensitive_name(name: str) -> bool:
    """Return whether a name indicates that its value is a secret."""
    plain = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", name).lower()
    return bool(_SENSITIVE.search(plain)) and not _DESCRIPTIVE.search(plain) and not _NOT_SECRET.search(plain)


def mentions_secret(text: str) -> bool:
    """Return whether a text can contain a sensitive name."""
    return _SENSITIVE.search(text.lower()) is not None


def can_be_setting_secret(name: str, value: str) -> bool:
    """Return whether a value from a parsed configuration file can be a secret.

    Unlike `can_be_secret`, this also accepts a value with spaces or parentheses if it has digits between letters.
    """
    if can_be_secret(name, value):
        return True
    excluded = _TEMPLATE.search(value) or _REFERENCE.match(value.lstrip("([")) or _PLACEHOLDER.fullmatch(value)
    if excluded or len(value) < VALUE_CHARS_MIN or _PATH.fullmatch(value):
        return False
    return re.search(r"[A-Za-z][0-9]+[A-Za-z]", value) is not None


def can_be_secret(name: str, value: str, *, in_code: bool = False, word_ok: bool = True) -> bool:
    """Return whether a value can be a secret, rather than a reference, a placeholder or a description.

    in_code: the value is in source code.
    word_ok: a plain word can be a password.
    """
    word = value.strip()
    if word.startswith("-----BEGIN") and "PRIVATE KEY" in word:
        return True
    if (
        len(word) < VALUE_CHARS_MIN
        or _TEMPLATE.search(word)
        or _REFERENCE.match(word)
        or _PLACEHOLDER.fullmatch(word)
        or _PATH.fullmatch(word)
    ):
        return False
    letters = re.sub(r"[\s_.:,;/-]", "", word)
    password = "pass" in name.lower() or "pwd" in name.lower()
    if letters.isdigit():
        return password
    if letters.isalpha():
        plain = letters.lower()
        if (
            _SENSITIVE.search(plain)
            or plain in name.lower()
            or letters.istitle()
            or letters != word
            or not (password and word_ok)
        ):
            return False
    if _SENTENCE.search(word):  # a description, unless it is a passphrase
        return "phrase" in name.lower() and not in_code
    return in_code or not _CODE.match(word)
