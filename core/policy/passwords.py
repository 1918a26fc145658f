"""`sys/policies/password`: password policies, in Vault's format, and password generation.

length = 20
rule "charset" { charset = "abcdefghijklmnopqrstuvwxyz"  min-chars = 1 }
"""

from collections.abc import Callable, Sequence

import msgspec

from holdfast.common.hcl import Body, HclError, Item, parse, plain, reject
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.presentation import EnginePresentation, Format, masked
from holdfast.core.policy.store import policy_name
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

LENGTH_MIN, LENGTH_MAX = 4, 100
TEXT_BYTES_MAX = 16 * 1024

_FOLDER = "password-policy"


class Charset(msgspec.Struct, frozen=True):
    """A set of allowed characters, and the minimum number of them in a password."""

    characters: str
    minimum: int = 0


class PasswordPolicy(msgspec.Struct, frozen=True):
    """The length and the character sets of generated passwords."""

    length: int
    charsets: tuple[Charset, ...]

    def make(self, random_bytes: Callable[[int], bytes]) -> str:
        """Generate a password: the minimum from each character set, the rest from their union, shuffled."""
        alphabet = "".join(dict.fromkeys("".join(charset.characters for charset in self.charsets)))
        drawn = [_choose(charset.characters, random_bytes) for charset in self.charsets for _ in range(charset.minimum)]
        drawn += [_choose(alphabet, random_bytes) for _ in range(self.length - len(drawn))]
        return "".join(drawn.pop(_random_below(len(drawn), random_bytes)) for _ in range(self.length))


class _Stored(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    format: int
    text: str
    entropy_source: str = ""

    def usable_policy(self) -> PasswordPolicy:
        """Return the parsed policy. Raises InvalidArgument if its entropy source is not available."""
        if self.entropy_source == "seal":
            raise InvalidArgument(
                "unsupported entropy source: seal. Random bytes come from the operating system: write the password"
                " policy with entropy_source=platform"
            )
        return read(self.text)


def read(text: str) -> PasswordPolicy:
    """Parse a password policy. Raises InvalidArgument with the line and column of the error."""
    try:
        return _policy(parse(text))
    except HclError as misplaced:
        raise misplaced.located(text) from None


def _policy(body: Body) -> PasswordPolicy:
    length, charsets = 0, list[Charset]()
    for item in body.items:
        if item.key == "length":
            length = _integer(item, LENGTH_MIN, LENGTH_MAX)
        elif item.key == "rule" and isinstance(item.value.value, Body):
            if item.labels != ("charset",):
                reject(item.at, 'the only kind of rule is "charset"')
            charsets.append(_charset(item.value.value, item.at))
        else:
            reject(item.at, 'expected length or rule "charset" { ... }')
    if not length:
        reject(0, "the length is missing")
    if not charsets:
        reject(0, 'the policy needs at least one rule "charset"')
    if sum(charset.minimum for charset in charsets) > length:
        reject(0, "the min-chars of the rules add up to more than the length")
    return PasswordPolicy(length, tuple(charsets))


def _charset(body: Body, at: int) -> Charset:
    characters, minimum = "", 0
    for item in body.items:
        if item.key == "charset" and isinstance(item.value.value, str):
            characters = "".join(dict.fromkeys(item.value.value))
        elif item.key == "min-chars":
            minimum = _integer(item, 0, LENGTH_MAX)
        else:
            reject(item.at, 'expected charset = "..." or min-chars = a number')
    if not characters.isprintable() or not characters:
        reject(at, "charset must contain at least one character, and only printable ones")
    return Charset(characters, minimum)


def _integer(item: Item, lowest: int, highest: int) -> int:
    value = item.value.value
    if not isinstance(value, int) or isinstance(value, bool) or not lowest <= value <= highest:
        reject(item.value.at, f"expected a number from {lowest} to {highest}")
    return value


def _choose[T](values: Sequence[T], random_bytes: Callable[[int], bytes]) -> T:
    return values[_random_below(len(values), random_bytes)]


def _random_below(bound: int, random_bytes: Callable[[int], bytes]) -> int:
    """Return a uniformly distributed random integer below `bound`."""
    limit = 2**32 - 2**32 % bound
    while (drawn := int.from_bytes(random_bytes(4))) >= limit:
        pass
    return drawn % bound


async def generate_password(
    txn: Transaction, scope: Scope, random_bytes: Callable[[int], bytes], name: str, *, without: str = ""
) -> str:
    """Generate a password from a stored password policy. Implements MakePassword."""
    stored = await _find(txn.view(scope.shared(_FOLDER)), name)
    if stored is None:
        raise FailedPrecondition("the configured password policy does not exist: see sys/policies/password")
    policy = stored.usable_policy()
    if any(set(without).intersection(charset.characters) for charset in policy.charsets):
        raise FailedPrecondition(
            f"passwords for this engine cannot contain {' '.join(without)}: remove those characters from the"
            " password policy"
        )
    return policy.make(random_bytes)


class PasswordPolicies:
    """Serves `sys/policies/password`."""

    type = "password-policy"
    help = "Password policies, which define how passwords are generated."
    presentation = EnginePresentation(response_fields=masked("password"))
    sole_routes = ("", "{name}", "{name}/generate")

    def paths(self) -> Sequence[PathSpec]:
        listing = OperationSpec(_list, "List the password policies.")
        text = Text(
            "Policy document in HCL or JSON, optionally base64-encoded.",
            bytes_max=2 * TEXT_BYTES_MAX,
            required=True,
            value_format=Format.MULTILINE,
        )
        source = Text(
            "The source of random bytes. As in Vault's open edition, a policy with `seal` generates no passwords.",
            choices=("platform", "seal"),
        )
        fields = {"policy": text, "entropy_source": source}
        name = {"name": "Name of the password policy."}
        return (
            PathSpec(
                "",
                {Operation.READ: listing, Operation.LIST: listing},
                "The names of the password policies.",
                label="Password policies",
            ),
            PathSpec(
                "{name}",
                {
                    Operation.READ: OperationSpec(_read, "Read a password policy."),
                    Operation.UPDATE: OperationSpec(_write, "Create or update a password policy.", fields),
                    Operation.DELETE: OperationSpec(_delete, "Delete a password policy."),
                },
                "A password policy.",
                captures=name,
            ),
            PathSpec(
                "{name}/generate",
                {Operation.READ: OperationSpec(_generate, "Generate a password. It is not stored.")},
                "Generates a password from a password policy.",
                captures=name,
            ),
        )


def password_mounts() -> Sequence[SystemMount]:
    """Return the system mounts for managing password policies."""
    return [SystemMount("sys/policies/password/", PasswordPolicies(), lambda scope: scope.shared(_FOLDER))]


async def _list(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    return Response(data={"keys": await all_names(view, "")})


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    stored = await _load(ctx, view)
    source = {"entropy_source": stored.entropy_source} if stored.entropy_source else {}
    return Response(data={"policy": stored.text, **source})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    text = plain(ctx.data["policy"])
    if len(text.encode()) > TEXT_BYTES_MAX:
        raise InvalidArgument(f"a password policy must be at most {TEXT_BYTES_MAX} bytes", field="policy")
    read(text)
    stored = _Stored(format=FORMAT, text=text, entropy_source=ctx.data["entropy_source"])
    view.put(policy_name(ctx.fields["name"]), msgspec.msgpack.encode(stored))
    return Response()


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    name = policy_name(ctx.fields["name"])
    if await view.get(name) is not None:
        view.delete(name)
    return Response()


async def _generate(ctx: HandlerContext, view: StorageView) -> Response:
    return Response(data={"password": (await _load(ctx, view)).usable_policy().make(ctx.random_bytes)})


async def _load(ctx: HandlerContext, view: StorageView) -> _Stored:
    if (stored := await _find(view, ctx.fields["name"])) is None:
        raise NotFound("no such password policy: see sys/policies/password")
    return stored


async def _find(view: StorageView, name: str) -> _Stored | None:
    return decode_record(await view.get(policy_name(name)), _Stored, "a password policy's record")
