"""YAML that every parser reads alike, whether it knows the rules of version 1.1 or those of 1.2."""

from __future__ import annotations

import re
from typing import Any

import yaml

from holdfast.common.json_codec import SpelledFloat

_OTHER = re.compile(
    r"[-+]?(\.\d|\d)[\d_.,:xXoObBeEa-fA-F+-]*|[-+]?\.(inf|nan)|y|n|yes|no|on|off|true|false|null|~", re.IGNORECASE
)
"""Text that some parser takes for a number, a date, a truth value or nothing. PyYAML quotes what it would itself."""


class _Dumper(yaml.SafeDumper):
    """Quotes text that looks like something else."""


def _text(dumper: _Dumper, value: str) -> yaml.ScalarNode:
    quoted = "'" if _OTHER.fullmatch(value) else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", value, style=quoted)


def _number(dumper: _Dumper, value: SpelledFloat) -> yaml.ScalarNode:
    return dumper.represent_scalar("tag:yaml.org,2002:float", value.text)


_Dumper.add_representer(str, _text)
_Dumper.add_representer(SpelledFloat, _number)


def dump(value: Any) -> str:
    """`value` in the order of its members."""
    return str(yaml.dump(value, Dumper=_Dumper, sort_keys=False, allow_unicode=True, default_flow_style=False))
