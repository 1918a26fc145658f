"""Process file descriptors. Builds of Python for older kernels, like conda-forge's, lack the functions."""

from holdfast.client.system import parent_watch


def open_pidfd(pid: int) -> int:
    return parent_watch._call_kernel(parent_watch._PIDFD_OPEN, pid, 0)


def send_signal(pidfd: int, number: int) -> None:
    parent_watch._call_kernel(parent_watch._PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)
