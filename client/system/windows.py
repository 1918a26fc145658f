"""The Win32 calls for access lists, which the standard library lacks. Windows ignores a file's mode."""

import contextlib
import ctypes
import msvcrt
import os
import sys
from collections.abc import Iterator
from ctypes import byref
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPVOID, LPWSTR
from pathlib import Path

assert sys.platform == "win32"  # type checkers skip the rest on other systems

_KERNEL = ctypes.WinDLL("kernel32", use_last_error=True)
_SECURITY = ctypes.WinDLL("advapi32", use_last_error=True)
_KERNEL.CreateFileW.restype = HANDLE
_KERNEL.GetCurrentProcess.restype = HANDLE

_SDDL_REVISION = 1
_OWNER = 0x1
_ACCESS_LIST = 0x4
_FILE_OBJECT = 1
_TOKEN_QUERY = 0x8
_TOKEN_USER = 1
_TOKEN_USER_BYTES_MAX = 256
_READ_WRITE = DWORD(0xC0000000)
_SHARE_READ = 0x1
_CREATE_NEW = 1
_NORMAL_FILE = 0x80
_INVALID_HANDLE = HANDLE(-1).value


class _SecurityAttributes(ctypes.Structure):
    _fields_ = (("length", DWORD), ("descriptor", LPVOID), ("inherit_handle", BOOL))


def create_private(path: Path) -> int:
    """Create a file that inherits no rights and grants them only to this user. Return its descriptor."""
    user = _user_sid()
    with _parse(f"O:{user}D:P(A;;FA;;;{user})") as security:
        attributes = _SecurityAttributes(ctypes.sizeof(_SecurityAttributes), security, False)
        handle = _KERNEL.CreateFileW(
            str(path), _READ_WRITE, _SHARE_READ, byref(attributes), _CREATE_NEW, _NORMAL_FILE, None
        )
        _check(handle != _INVALID_HANDLE)
    return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)


def read_security(descriptor: int) -> str:
    """Return the owner and the access list of an open file, as SDDL."""
    handle = HANDLE(msvcrt.get_osfhandle(descriptor))
    parts = _OWNER | _ACCESS_LIST
    with _allocation() as security:
        if code := _SECURITY.GetSecurityInfo(handle, _FILE_OBJECT, parts, None, None, None, None, byref(security)):
            raise ctypes.WinError(code)
        return _format(security, parts)


def current_user() -> str:
    """Return this user as SDDL spells it, which abbreviates the IDs of built-in accounts."""
    with _parse(f"O:{_user_sid()}") as security:
        return _format(security, _OWNER).removeprefix("O:")


def _user_sid() -> str:
    token = HANDLE()
    user = ctypes.create_string_buffer(_TOKEN_USER_BYTES_MAX)
    _check(_SECURITY.OpenProcessToken(HANDLE(_KERNEL.GetCurrentProcess()), _TOKEN_QUERY, byref(token)))
    try:
        _check(_SECURITY.GetTokenInformation(token, _TOKEN_USER, user, len(user), byref(DWORD())))
    finally:
        _KERNEL.CloseHandle(token)
    with _allocation() as text:
        _check(_SECURITY.ConvertSidToStringSidW(LPVOID.from_buffer(user), byref(text)))
        return ctypes.wstring_at(text)


@contextlib.contextmanager
def _parse(text: str) -> Iterator[LPVOID]:
    convert = _SECURITY.ConvertStringSecurityDescriptorToSecurityDescriptorW
    with _allocation() as security:
        _check(convert(LPWSTR(text), _SDDL_REVISION, byref(security), None))
        yield security


def _format(security: LPVOID, parts: int) -> str:
    convert = _SECURITY.ConvertSecurityDescriptorToStringSecurityDescriptorW
    with _allocation() as text:
        _check(convert(security, _SDDL_REVISION, parts, byref(text), None))
        return ctypes.wstring_at(text)


@contextlib.contextmanager
def _allocation() -> Iterator[LPVOID]:
    """Yield a pointer for memory that Windows allocates, and free that memory afterwards."""
    pointer = LPVOID()
    try:
        yield pointer
    finally:
        _KERNEL.LocalFree(pointer)


def _check(succeeded: int) -> None:
    if not succeeded:
        raise ctypes.WinError(ctypes.get_last_error())
