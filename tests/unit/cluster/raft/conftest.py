"""These coroutines run in virtual time, so that CPU starvation cannot cause an election and fail an unrelated test."""

import inspect

import pytest
from support.virtual.virtual_time import run_in_virtual_time


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    given = {name: pyfuncitem.funcargs[name] for name in inspect.signature(pyfuncitem.obj).parameters}
    run_in_virtual_time(pyfuncitem.obj(**given))
    return True
