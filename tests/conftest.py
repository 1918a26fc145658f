"""Setup for all tests: no dependence on machine speed or on how the run was started, and a new event loop for each
coroutine test."""

import asyncio
import inspect
import os
import signal
import sys
from collections.abc import Coroutine, Iterator
from typing import Any

import pytest
from hypothesis import settings
from support.pytest_plugins.cheap_secrets import hash_quickly, keys_made_before
from support.pytest_plugins.examples import USUALLY, depend_on_the_test_alone
from tiers.suites import SEPARATE_SUITES

from holdfast.client.local import node as local_node
from holdfast.common.network.resolver import NODE_NAMES, SERVER_NAMES
from holdfast.core.audit.broker import AuditBroker

pytest_plugins = [
    "support.pytest_plugins.prerequisites",
    "support.pytest_plugins.no_clouds",
    "support.pytest_plugins.garbage",
    "support.pytest_plugins.isolation",
    "support.pytest_plugins.modes",
    "support.pytest_plugins.root_tokens",
    "tiers.durations",
    "tiers.selection",
]

# These suites are collected only when they are named.
collect_ignore = list(SEPARATE_SUITES)

# Examples are deterministic, so a new failure is caused by the change under test. `make test-all` runs more examples,
# and --hypothesis-profile=explore draws random ones.
settings.register_profile("few", deadline=None, derandomize=True, max_examples=USUALLY)
settings.register_profile("many", deadline=None, derandomize=True)
settings.register_profile("explore", deadline=None)
settings.load_profile("few")
depend_on_the_test_alone()

# A shell's background job ignores SIGINT, and the programs that tests start and interrupt would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Many container images set this. Every node and command that a test starts would then recompile the product, which
# takes longer than the rest of its startup.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# A port looks free until its node has started. So each test process has its own ports, and none of them is in the range
# of the programs that tests start, such as `make run` and the chaos harness.
local_node.PORTS = range(12_000, local_node.PORTS.start)[
    int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) :: int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
]

# In this process, a stall while an audit device's thread writes an entry must not fail the request. A test of the
# deadline passes its own.
AuditBroker.__init__.__kwdefaults__["deadline_s"] = 60.0

hash_quickly()

# Without credentials, the AWS SDK in this process and in its nodes would ask the machine's metadata service for some.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
# Nor may Google's SDK use that service, or the developer's own login.
os.environ |= {"NO_GCE_CHECK": "true", "CLOUDSDK_CONFIG": "/nonexistent"}
for _name in [name for name in os.environ if name.startswith(("GOOGLE_APPLICATION_CREDENTIALS", "AZURE_"))]:
    del os.environ[_name]


def pytest_runtest_teardown() -> None:
    """A test must not inherit the addresses of another."""
    NODE_NAMES.reset()
    SERVER_NAMES.reset()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Iterator[None]:
    os.umask(umask := os.umask(0))
    try:
        with keys_made_before():
            return (yield)
    finally:
        os.umask(umask)  # a command that runs in this process may have changed it


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    names = inspect.signature(pyfuncitem.obj).parameters
    _run(pyfuncitem.obj(**{name: pyfuncitem.funcargs[name] for name in names}))
    return True


ENDED_S = 5.0
"""The timeout, in seconds, for a test's leftover tasks to finish after cancellation."""

_ENDLESS = ("grpc",)
"""The libraries whose tasks may ignore cancellation, such as grpcio's client calls."""

_unended: list[asyncio.Task[Any]] = []
"""References to those tasks. If they were garbage collected, the warning would fail an unrelated test."""


def _run(test: Coroutine[Any, Any, None]) -> None:
    """Like `asyncio.run`, but do not hang on a task that ignores cancellation. If the task is ours, the test fails."""
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    try:
        loop.run_until_complete(test)
    finally:
        left = asyncio.all_tasks(loop)
        for task in left:
            task.cancel()
        if left:
            _, left = loop.run_until_complete(asyncio.wait(left, timeout=ENDED_S))
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.run_until_complete(loop.shutdown_default_executor())
        asyncio.set_event_loop(None)
        loop.close()
    _unended.extend(left)
    endless = [repr(task) for task in left if not any(name in repr(task) for name in _ENDLESS)]
    assert not endless, f"these tasks do not end when they are cancelled: {endless}"
