"""Lets a command remove its throwaway node when a signal ends it."""

import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import NoReturn

from holdfast.client.system import signals


class Terminated(BaseException):
    """The process received a signal that ends it."""


@contextmanager
def raising_on_termination() -> Iterator[None]:
    """Turn SIGTERM and SIGHUP into an exception, so that the node is removed before this process ends."""

    def stop(number: int, _frame: object) -> NoReturn:
        raise Terminated(number)

    with ExitStack() as stack:
        numbers = signals.available("SIGTERM", "SIGHUP")
        for number in numbers if threading.current_thread() is threading.main_thread() else ():
            if signal.getsignal(number) is signal.SIG_DFL:  # nohup ignores SIGHUP
                stack.callback(signal.signal, number, signal.signal(number, stop))
        yield
