"""Moves the calling thread into a network namespace of its own. Threads and programs that it starts meanwhile are there too."""

import contextlib
import ctypes
import os
import subprocess

CLONE_NEWNET = 0x4000_0000
# Without an interface beside the loopback, a browser takes itself for offline. This one leads nowhere, and gets no late IPv6 address.
INTERFACES = """
link set lo up
link add near type veth peer name far
link set near addrgenmode none
link set far addrgenmode none
address add 192.0.2.1/32 dev near
link set far up
link set near up
"""


def call(function: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def own_network():
    with open("/proc/thread-self/ns/net", "rb") as before:
        call("unshare", CLONE_NEWNET)
        try:
            subprocess.run(["ip", "-batch", "-"], input=INTERFACES.lstrip(), text=True, check=True)
            yield
        finally:
            call("setns", before.fileno(), CLONE_NEWNET)
