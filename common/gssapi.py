"""Kerberos through the system's GSSAPI library (RFC 2743; MIT Kerberos, libgssapi-krb5-2 on Debian).

A client creates a token for a service, from which the service learns the client's principal. This module uses ctypes
because the Python packages need a compiler on every machine. Run as a program, it verifies one token, so that C code
parses untrusted input outside the process that holds the node's keys.
"""

import ctypes
import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes import POINTER, byref, c_char_p, c_size_t, c_uint32, c_void_p
from typing import Any

LIBRARY = "libgssapi_krb5.so.2"

_CONTINUE = 1
_INDEFINITE = 0xFFFFFFFF
_INITIATE = 1
_ACCEPT = 2
_MECHANISM_ERROR = 2


class GssError(Exception):
    """An error from the GSSAPI library. It quotes no key and no token."""


class _Buffer(ctypes.Structure):
    _fields_ = (("length", c_size_t), ("value", c_void_p))

    @classmethod
    def of(cls, data: bytes) -> _Buffer:
        made = cls(len(data), ctypes.cast(c_char_p(data), c_void_p))
        made.kept = data  # keeps the bytes alive while the library reads them
        return made

    def read(self) -> bytes:
        return ctypes.string_at(self.value, self.length) if self.value else b""


class _Oid(ctypes.Structure):
    _fields_ = (("length", c_uint32), ("elements", c_void_p))

    @classmethod
    def of(cls, dotted: bytes) -> _Oid:
        made = cls(len(dotted), ctypes.cast(c_char_p(dotted), c_void_p))
        made.kept = dotted
        return made


class _OidSet(ctypes.Structure):
    _fields_ = (("count", c_size_t), ("elements", POINTER(_Oid)))


class _Pair(ctypes.Structure):
    _fields_ = (("key", c_char_p), ("value", c_char_p))


class _Store(ctypes.Structure):
    _fields_ = (("count", c_uint32), ("elements", POINTER(_Pair)))


_SPNEGO = b"\x2b\x06\x01\x05\x05\x02"  # 1.3.6.1.5.5.2
_HOST_SERVICE = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04"  # 1.2.840.113554.1.2.1.4
_PRINCIPAL = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01"  # 1.2.840.113554.1.2.2.1


def _library() -> Any:
    """Load the GSSAPI library. Raises GssError."""
    if sys.platform != "linux":
        raise GssError("Kerberos needs Linux: use another auth method on this machine")
    try:
        return ctypes.CDLL(LIBRARY)
    except OSError:
        raise GssError(f"{LIBRARY} is missing: install MIT's Kerberos library (Debian: libgssapi-krb5-2)") from None


def _check(library: Any, major: int, minor: c_uint32) -> None:
    if not major & 0xFFFF0000:
        return
    text, more, ignored = _Buffer(), c_uint32(0), c_uint32(0)
    library.gss_display_status(byref(ignored), minor, _MECHANISM_ERROR, None, byref(more), byref(text))
    said = text.read().rstrip(b"\0").decode(errors="replace")
    library.gss_release_buffer(byref(ignored), byref(text))
    raise GssError(said or f"status {major:#x}")


def token_for(service: str, *, keytab: str = "", principal: str = "") -> bytes:
    """Create a token for a service, such as HTTP/vault.example.com. Raises GssError.

    keytab: has the client's key. Without it, the user's ticket cache (kinit) is used.
    principal: the client, by default the keytab's first or the cache's own. That default also serves a name that
        differs from it only in case, or by omitting the realm or, with a keytab, the instance.
    """
    library = _library()
    if not keytab and not principal:
        return _create_token(library, service, None)
    try:
        with _acquire_credential(library, keytab, principal) as credential:
            return _create_token(library, service, credential)
    except GssError:
        if not principal:
            raise
        with _acquire_credential(library, keytab, "") as credential:
            user, _, realm = _read_principal(library, credential).lower().rpartition("@")
            users = (user, user.partition("/")[0]) if keytab else (user,)
            if principal.lower().removesuffix(f"@{realm}") not in users:
                raise
            return _create_token(library, service, credential)


def _read_principal(library: Any, credential: c_void_p) -> str:
    minor, name, text = c_uint32(0), c_void_p(), _Buffer()
    try:
        _check(library, library.gss_inquire_cred(byref(minor), credential, byref(name), None, None, None), minor)
        _check(library, library.gss_display_name(byref(minor), name, byref(text), None), minor)
        return text.read().decode(errors="replace")
    finally:
        library.gss_release_buffer(byref(minor), byref(text))
        library.gss_release_name(byref(minor), byref(name))


@contextmanager
def _acquire_credential(library: Any, keytab: str, principal: str) -> Iterator[c_void_p]:
    # The library prefers any cached ticket to a keytab, and caches the keytab's tickets, so use a private cache.
    cache = f"MEMORY:{os.urandom(16).hex()}".encode()
    pairs = (_Pair * 2)(_Pair(b"client_keytab", os.fsencode(keytab)), _Pair(b"ccache", cache))
    store = byref(_Store(len(pairs), pairs)) if keytab else None
    mechanisms = _OidSet(1, ctypes.pointer(_Oid.of(_SPNEGO)))
    minor, name, credential = c_uint32(0), c_void_p(), c_void_p()
    try:
        if principal:
            text, kind = _Buffer.of(principal.encode()), _Oid.of(_PRINCIPAL)
            _check(library, library.gss_import_name(byref(minor), byref(text), byref(kind), byref(name)), minor)
        major = library.gss_acquire_cred_from(
            byref(minor), name, _INDEFINITE, byref(mechanisms), _INITIATE, store, byref(credential), None, None
        )
        _check(library, major, minor)
        yield credential
    finally:
        library.gss_release_cred(byref(minor), byref(credential))
        library.gss_release_name(byref(minor), byref(name))
        _destroy_cache(library, cache)


def _destroy_cache(library: Any, name: bytes) -> None:
    """Free a ticket cache in memory, which otherwise lasts as long as the process."""
    context, cache = c_void_p(), c_void_p()
    if library.krb5_init_context(byref(context)) == 0:
        if library.krb5_cc_resolve(context, name, byref(cache)) == 0:
            library.krb5_cc_destroy(context, cache)
        library.krb5_free_context(context)


def _create_token(library: Any, service: str, credential: c_void_p | None) -> bytes:
    minor, name, context = c_uint32(0), c_void_p(), c_void_p()
    said, kind, mechanism = _Buffer.of(service.encode()), _Oid.of(_PRINCIPAL), _Oid.of(_SPNEGO)
    try:
        _check(library, library.gss_import_name(byref(minor), byref(said), byref(kind), byref(name)), minor)
        token = _Buffer()
        major = library.gss_init_sec_context(
            byref(minor),
            credential,
            byref(context),
            name,
            byref(mechanism),
            0,
            _INDEFINITE,
            None,
            None,
            None,
            byref(token),
            None,
            None,
        )
        _check(library, major, minor)
        found = token.read()
        library.gss_release_buffer(byref(minor), byref(token))
        return found
    finally:
        library.gss_delete_sec_context(byref(minor), byref(context), None)
        library.gss_release_name(byref(minor), byref(name))


def holder_of(token: bytes, keytab: str, service: str) -> str:
    """Verify a token and return its client principal, such as ada@EXAMPLE.COM. keytab: the name of the service's
    keytab. Raises GssError.
    """
    library = _library()
    minor, name, key, context, who = c_uint32(0), c_void_p(), c_void_p(), c_void_p(), c_void_p()
    said, kind = _Buffer.of(service.encode()), _Oid.of(_PRINCIPAL)
    pair = _Pair(b"keytab", keytab.encode())
    store = _Store(1, ctypes.pointer(pair))
    try:
        _check(library, library.gss_import_name(byref(minor), byref(said), byref(kind), byref(name)), minor)
        major = library.gss_acquire_cred_from(
            byref(minor), name, _INDEFINITE, None, _ACCEPT, byref(store), byref(key), None, None
        )
        _check(library, major, minor)
        value, answer, shown = _Buffer.of(token), _Buffer(), _Buffer()
        major = library.gss_accept_sec_context(
            byref(minor), byref(context), key, byref(value), None, byref(who), None, byref(answer), None, None, None
        )
        _check(library, major, minor)
        if major & _CONTINUE:
            raise GssError("the Kerberos token is incomplete")
        _check(library, library.gss_display_name(byref(minor), who, byref(shown), None), minor)
        return shown.read().decode()
    finally:
        library.gss_delete_sec_context(byref(minor), byref(context), None)
        library.gss_release_name(byref(minor), byref(who))
        library.gss_release_name(byref(minor), byref(name))
        library.gss_release_cred(byref(minor), byref(key))


def _judge() -> None:
    """Read a token, keytab and service as JSON from standard input, and print the principal and the replay
    cache key."""
    asked = json.load(sys.stdin)
    kept, seen = _file_in_memory(b"keytab"), _file_in_memory(b"seen")
    os.write(kept, bytes.fromhex(asked["keytab"]))
    os.environ["KRB5RCACHENAME"] = f"file2:/proc/self/fd/{seen}"
    try:
        who = holder_of(bytes.fromhex(asked["token"]), f"FILE:/proc/self/fd/{kept}", asked["service"])
        said = {"who": who, "known_by": _noted(seen).hex()}
    except GssError as error:
        said = {"problem": str(error)}
    json.dump(said, sys.stdout)


def _file_in_memory(name: bytes) -> int:
    """Create an anonymous in-memory file. Uses libc because conda-forge's Python lacks os.memfd_create.
    Raises OSError."""
    made = int(ctypes.CDLL(None, use_errno=True).memfd_create(name, 0))
    if made < 0:
        raise OSError(ctypes.get_errno(), "cannot create an in-memory file")
    return made


def _noted(seen: int) -> bytes:
    """Return the tag that the Kerberos library wrote to its replay cache for the token that it just verified.

    The tag is the same however the ticket is wrapped, so it identifies a replayed token. Raises GssError if the cache
    has no entry.
    seen: the descriptor of the cache file. The file was empty before the verification, so it ends with this token's
        record: a 12-byte tag and a timestamp.
    """
    ends = os.fstat(seen).st_size
    if ends < 32:
        raise GssError("the Kerberos library recorded no replay cache entry for the token")
    return os.pread(seen, 12, ends - 16)


if __name__ == "__main__":
    _judge()
