"""Reads configuration files as applications do, and keeps the position of each value. Does no I/O."""

import json
import re
import tomllib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import PurePath
from xml.parsers import expat

import yaml

from holdfast.common.padded_base64 import decode_padded

TEXT_CHARS_MAX = 1024 * 1024
"""The length of the longest text that is parsed."""


class MalformedFile(Exception):
    """A file cannot be parsed in the format that its name indicates. The message quotes nothing from the file."""


@dataclass(frozen=True, repr=False)
class Setting:
    """A decoded value, and the offsets of its source text.

    scope: identifies the section, object or element that contains it.
    ambiguity: why programs would disagree about the value, or "".
    overridden: a later setting in the same scope has the same name.
    """

    name: str
    value: str
    start: int
    end: int
    scope: int = 0
    ambiguity: str = ""
    overridden: bool = False


def parse_settings(text: str, name: str) -> list[Setting] | None:
    """Return a file's settings in order, or None if its lower-case name has no known format. Raises MalformedFile."""
    suffix = ".env" if name == ".env" or (name.startswith(".env.") and name not in (".env.yml", ".env.yaml")) else ""
    known = _PARSERS.get(suffix or PurePath(name).suffix)
    if known is None:
        return None
    label, parse = known
    if len(text) > TEXT_CHARS_MAX and parse is not _parse_csv:  # exports are large, and take linear time
        raise MalformedFile(f"the file is too large to be parsed as {label}")
    try:
        settings = sorted(parse(text), key=lambda setting: setting.start)
    except ValueError, OverflowError, RecursionError, yaml.YAMLError, expat.ExpatError:
        raise MalformedFile(f"the file is not valid {label}") from None
    if "compose" in name:
        settings = [replace(entry, ambiguity=_EXPANSION) if "$" in entry.value else entry for entry in settings]
    last = {(setting.scope, setting.name): setting for setting in settings}
    return [_in_context(setting, last) for setting in settings]


def _in_context(setting: Setting, last: dict[tuple[int, str], Setting]) -> Setting:
    """Return the setting, marked as overridden if a later setting in its scope has the same name.

    A setting called `value` is renamed to the value of its sibling `name` or `key`, as in a container's `env` list.

    last: the last setting in the file for each (scope, name).
    """
    overridden = bool(setting.name) and last[setting.scope, setting.name] is not setting
    labels = (last.get((setting.scope, key)) for key in ("name", "key", "Name", "Key"))
    label = next(filter(None, labels), None) if setting.name.lower() == "value" else None
    return replace(setting, name=label.value if label else setting.name, overridden=overridden)


_EXPANSION = 'some programs expand the "$" in it as a variable'
_COMMENT = "some programs read a part of it as a comment"
_QUOTES = "programs differ in how they read its quotes"
_BACKSLASH = "programs differ in how they read its backslash"

_DOTENV = re.compile(
    r"^[ \t]*+(?:export[ \t]++)?(?P<name>[\w.-]++)[ \t]*+(?:=|:[ \t])[ \t]*+"
    r"(?:'(?P<joined>[^']*+(?<!\\)(?:'(?:\\['\\]|\"'\")'[^']*+)+)'"  # as only a shell writes it: 'it'\''s'
    r"|(?P<quote>[\"'`])(?P<quoted>(?:\\[\s\S]|(?!(?P=quote))[^\\])*)(?P=quote))?(?P<rest>[^\r\n]*)",
    re.MULTILINE,
)
_DOTENV_ESCAPES = {"n": "\n", '"': '"', "\\": "\\"}


def read_dotenv(text: str) -> Iterator[Setting]:
    """Yield the assignments of a dotenv file, and skip its other lines."""
    for match in _DOTENV.finditer(text):
        rest = re.split(r"(?<=[ \t])#", text[match.start("rest") - 1 : match.end()], maxsplit=1)[0][1:].rstrip()
        quote, ambiguity = match["quote"], ""
        if match["joined"]:
            quote, ambiguity, (start, end) = "'", _QUOTES if rest else "", match.span("joined")
            joined = match["joined"].replace("\r\n", "\n")
            value = re.sub(r"'(?:\\(['\\])|\"'\")'", lambda joint: joint[1] or "'", joined)
        elif not quote:
            value, start, end = rest, match.start("rest"), match.start("rest") + len(rest)
            if value.startswith(("'", '"')):
                ambiguity = "its quote is not closed"
            elif "#" in value:
                ambiguity = f"{_COMMENT}; put it in single quotes"
        else:
            value, (start, end) = match["quoted"].replace("\r\n", "\n"), match.span("quoted")
            escapes = set(re.findall(r"\\([\s\S])", value))
            if rest or quote == "`":
                ambiguity = _QUOTES
            elif escapes - _DOTENV_ESCAPES.keys() if quote == '"' else escapes & {"\\", "'"}:
                ambiguity = _BACKSLASH
            elif quote == '"':
                value = re.sub(r"\\(.)", lambda escape: _DOTENV_ESCAPES[escape[1]], value)
        if quote != "'" and re.search(r"\$[\w{($]", value):
            ambiguity = f"{_EXPANSION}; write the final value out, and put it in single quotes"
        yield Setting(match["name"], value, start, end, ambiguity=ambiguity)


_PROPERTY = re.compile(
    r"[#!][^\r\n]*|(?=[^ \t\f\r\n])(?P<name>(?:\\\r?\n[ \t\f]*|\\.|[^ \t\f\r\n=:\\])*)[ \t\f]*+[=:]?[ \t\f]*+"
    r"(?P<value>(?:\\\r\n|\\[\s\S]|[^\r\n\\])*)"
)


def _parse_properties(text: str) -> Iterator[Setting]:
    def unescape(escape: re.Match[str]) -> str:
        if escape[2] == "u":
            raise ValueError("malformed Unicode escape")
        character = escape[2] or ""
        return (
            chr(int(escape[1], 16))
            if escape[1]
            else dict(zip("tnrf", "\t\n\r\f", strict=True)).get(character, character)
        )

    def decode(source: str) -> str:
        units = re.sub(r"\\(?:(?:\r\n?|\n)[ \t\f]*|u([0-9a-fA-F]{4})|(.))", unescape, source)
        return units.encode("utf-16", "surrogatepass").decode("utf-16")

    for match in _PROPERTY.finditer(text):
        if match["name"]:
            yield Setting(decode(match["name"]), decode(match["value"]), *match.span("value"))


_INI = re.compile(
    r"^(?P<indent>[ \t]*+)(?:(?P<section>\[)|(?P<name>[\w.-][\w .-]*+)\t*+[=:][ \t]*+(?P<value>[^\r\n]*)"
    r"(?=(?P<continued>\r?\n(?P=indent)[ \t]++[^\s;#])?))",
    re.MULTILINE,
)


def _parse_ini(text: str) -> Iterator[Setting]:
    scope, names = 0, set[str]()
    for match in _INI.finditer(text):
        if match["section"]:
            scope, names = match.end(), set()
            continue
        name, value = match["name"].rstrip(), match["value"].rstrip()
        ambiguity = ""
        if name in names or match["continued"]:
            ambiguity = "INI parsers differ in how they read repeated names and indented lines"
        elif re.search(r"[;#]", value):
            ambiguity = _COMMENT
        elif re.search(r"""^["'\s]|\\|%%|\$\{""", value):
            ambiguity = "INI parsers differ in how they read its quotes, escapes or leading white space"
        names.add(name)
        yield Setting(name, value, match.start("value"), match.start("value") + len(value), scope, ambiguity)


def _parse_csv(text: str) -> Iterator[Setting]:
    """Yield each cell under the name of its column. The first line has the names, and shows the delimiter."""
    delimiter = max(",;\t", key=text.partition("\n")[0].count)
    cells = rf'(?: *+"(?P<quoted>(?:[^"]++|"")*+)" *+|(?P<plain>[^{delimiter}\r\n]*+))(?P<end>{delimiter}|\r?\n|\Z)'
    pattern, names = re.compile(cells), list[str]()
    position = row = column = 0
    while position < len(text):
        if (cell := pattern.match(text, position)) is None:
            raise ValueError("malformed cell")
        group = "plain" if cell["quoted"] is None else "quoted"
        value = cell["plain"] if cell["quoted"] is None else cell["quoted"].replace('""', '"')
        if not row:
            names.append(re.sub(r"\s+", "_", value.strip()))
        name = names[column] if row and column < len(names) else ""
        yield Setting(name, value, *cell.span(group), scope=row)
        position = cell.end()
        row, column = (row, column + 1) if cell["end"] == delimiter else (row + 1, 0)


_STRING = r'"(?:[^"\\]|\\[\s\S])*"'
_JSON_TOKEN = re.compile(rf"{_STRING}|//[^\n]*|/\*[\s\S]*?\*/|[-\w.+]+|\S")


def _parse_json(text: str) -> Iterator[Setting]:
    """Parse JSON, with the comments and trailing commas that many configuration loaders allow."""
    lexemes = [match for match in _JSON_TOKEN.finditer(text) if not match[0].startswith(("//", "/*"))]
    words = [match[0] for match in lexemes]
    following = [*words[1:], ""][: len(words)]
    json.loads(" ".join(word for word, after in zip(words, following, strict=True) if word != "," or after not in "]}"))
    scopes = [0]
    for index, (match, after) in enumerate(zip(lexemes, following, strict=True)):
        word = match[0]
        if word in ("{", "["):
            scopes.append(match.end())
        elif word in ("}", "]"):
            scopes.pop()
        elif word not in (",", ":") and after != ":":
            name = json.loads(words[index - 2]) if words[index - 1] == ":" else ""
            quoted = word.startswith('"')
            yield Setting(name, json.loads(word) if quoted else word, match.start() + quoted, match.end(), scopes[-1])


_TOML_STRING = rf"\"{{3}}(?:\\[\s\S]|[^\\])*?\"{{3,5}}|'{{3}}[\s\S]*?'{{3,5}}|{_STRING}|'[^']*'"
_TOML_TOKEN = re.compile(
    rf"#[^\n]*|(?:(?P<name>(?:[\w.-]|\"[^\"\n]*\"|'[^'\n]*'){{1,200}})[ \t]*=[ \t]*)?"
    rf"(?P<value>{_TOML_STRING}|[\w.:+-]++)"
)


def _parse_toml(text: str) -> Iterator[Setting]:
    tomllib.loads(text)
    for match in _TOML_TOKEN.finditer(text):
        source = match["value"] or ""
        quoted = source.startswith(("'", '"'))
        if quoted or match["name"]:
            value = str(tomllib.loads(f"v = {source}")["v"]) if quoted or re.fullmatch(r"[\d_]+", source) else source
            name = re.sub("[\"']", "", match["name"] or "")
            yield Setting(name, value, match.start("value") + quoted, match.end(), scope=match.end())


def _parse_yaml(text: str) -> Iterator[Setting]:
    for document in yaml.compose_all(text, yaml.SafeLoader):
        pairs = document.value if isinstance(document, yaml.MappingNode) else []
        is_secret = any((key.value, node.value) == ("kind", "Secret") for key, node in pairs)
        encoded = {id(node) for key, node in pairs if is_secret and key.value == "data"}
        pending: list[tuple[str, yaml.Node, yaml.Node]] = [("", document, document)]
        visited: set[int] = set()  # aliases can repeat a collection, or form a cycle
        while pending:
            name, node, parent = pending.pop()
            if isinstance(node, yaml.ScalarNode):
                yield _yaml_setting(name, node, parent, in_base64=id(parent) in encoded)
            elif id(node) not in visited:
                visited.add(id(node))
                if isinstance(node, yaml.MappingNode):
                    pending += [(key.value if isinstance(key.value, str) else "", at, node) for key, at in node.value]
                else:
                    pending += [(name, element, node) for element in node.value]


def _yaml_setting(name: str, node: yaml.ScalarNode, parent: yaml.Node, *, in_base64: bool) -> Setting:
    start = node.start_mark.index + (node.style in ("'", '"'))
    setting = Setting(
        name, node.value, start, node.end_mark.index, parent.end_mark.index << 32 | parent.start_mark.index
    )
    kind = node.tag.removeprefix("tag:yaml.org,2002:")
    if kind == node.tag:
        return replace(setting, value="")  # a reference, such as !vault or !Ref
    if isinstance(parent, yaml.SequenceNode):
        variable = re.match(r"([\w.]+)=", node.value) if name in ("", "env", "environment") else None
        if variable is None:
            return replace(setting, name="")
        return replace(setting, name=variable[1], value=node.value[variable.end() :], start=start + variable.end())
    if in_base64 or kind == "binary":
        try:
            return replace(setting, value=decode_padded("".join(node.value.split())).decode())
        except ValueError:
            return replace(setting, ambiguity="it is not base64-encoded UTF-8 text")
    if kind != "str" and not re.fullmatch(r"[1-9][0-9]*", node.value):
        return replace(setting, ambiguity="YAML reads it as a number or a date; put it in quotes")
    return setting


_ATTRIBUTE = re.compile(rb"""\s+[^\s=]+\s*=\s*(?:"([^"]*)"|'([^']*)')""")
_TAG_NAME = re.compile(rb"<[^\s/>]+")


def _parse_xml(text: str) -> Iterator[Setting]:
    content = text.encode()
    parser = expat.ParserCreate("utf-8")
    found: list[Setting] = []  # with offsets in bytes
    elements = [(Setting("", "", 0, 0), list[str]())]  # each open element, and the pieces of its text

    def start_element(tag: str, attributes: dict[str, str]) -> None:
        scope = parser.CurrentByteIndex + 1
        opening = _TAG_NAME.match(content, parser.CurrentByteIndex)
        position = opening.end() if opening else scope
        for name, value in attributes.items():
            if source := _ATTRIBUTE.match(content, position):
                found.append(Setting(name, value, *source.span(source.lastindex or 0), scope))
                position = source.end()
        name = attributes.get("name") or attributes.get("key") or tag.rpartition(":")[2]
        siblings = -elements[-1][0].start if name in ("name", "key", "value") else -position  # repeated tags all count
        elements.append((Setting(name, "", content.find(b">", position) + 1, 0, siblings), []))

    def end_element(_tag: str) -> None:
        element, pieces = elements.pop()
        value, end = "".join(pieces), parser.CurrentByteIndex
        if value.strip():
            ambiguity = "some programs remove the white space around it" if value != value.strip() else ""
            found.append(replace(element, value=value.strip(), end=end, ambiguity=ambiguity))

    def reject_entity(*_declaration: object) -> None:
        raise ValueError("entity declarations are not expanded")

    parser.StartElementHandler, parser.EndElementHandler = start_element, end_element
    parser.CharacterDataHandler = lambda data: elements[-1][1].append(data)
    parser.EntityDeclHandler = reject_entity
    parser.Parse(content, True)
    offsets, previous, characters = {}, 0, 0
    for offset in sorted({offset for setting in found for offset in (setting.start, setting.end)}):
        characters += len(content[previous:offset].decode())
        offsets[offset], previous = characters, offset
    return (replace(setting, start=offsets[setting.start], end=offsets[setting.end]) for setting in found)


_PARSERS: dict[str, tuple[str, Callable[[str], Iterator[Setting]]]] = {
    ".env": ("dotenv", read_dotenv),
    ".properties": ("Java properties", _parse_properties),
    **dict.fromkeys((".csv", ".tsv"), ("CSV", _parse_csv)),
    ".toml": ("TOML", _parse_toml),
    **dict.fromkeys((".ini", ".cfg"), ("INI", _parse_ini)),
    **dict.fromkeys((".json", ".jsonc"), ("JSON", _parse_json)),
    **dict.fromkeys((".yaml", ".yml"), ("YAML", _parse_yaml)),
    **dict.fromkeys((".xml", ".config"), ("XML", _parse_xml)),
}
