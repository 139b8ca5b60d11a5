"""A TCP relay before an S3 store: it gives the store another address, and can hold its responses up."""

import contextlib
import socket
import socketserver
import threading

from harness import Access

STALL = b"<stall>"


class Relay(socketserver.ThreadingTCPServer):
    """While it `stalls`, a response stops at STALL until `released` is set."""

    allow_reuse_address, daemon_threads, request_queue_size = True, True, 64

    def __init__(self, store: Access, address: tuple):
        super().__init__(address, None)
        host, port = self.server_address
        self.store, self.access = store, Access(f"{host}:{port}", store.access_key, store.secret_key)
        self.stalls, self.stalled, self.released = False, [], threading.Event()

    def finish_request(self, request, _):
        with socket.create_connection(self.store.host.split(":")) as upstream:
            threading.Thread(target=self.carry, args=(request, upstream), daemon=True).start()
            self.carry(upstream, request)

    def carry(self, source, target):
        with contextlib.suppress(OSError):
            while piece := source.recv(1 << 16):
                before, stall, after = piece.partition(STALL)
                target.sendall(before)
                if stall and self.stalls:
                    self.stalled.append(target)
                    self.released.wait()
                target.sendall(stall + after)
            target.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def relayed(store: Access, address: tuple = ("127.0.0.1", 0)):
    with Relay(store, address) as relay:
        threading.Thread(target=relay.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield relay
        finally:
            relay.released.set()
            relay.shutdown()
