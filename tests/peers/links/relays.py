"""A relay on 127.0.0.1, as a proxy or a tunnel is one. It can be slow, and it can stop forwarding without a word."""

import contextlib
import socket
import threading
import time

CHUNK = 8192  # bytes


class Relay(contextlib.AbstractContextManager):
    """Forward connections to HOST:PORT. ``rate``: bytes a second in each direction, for all connections together.
    ``is_proxy``: each connection begins with a CONNECT request, which is kept in ``requests``."""

    def __init__(self, target, rate=None, is_proxy=False, port=0):
        host, _, target_port = target.rpartition(":")
        self.target = host, int(target_port)
        self.rate = rate
        self.is_proxy = is_proxy
        self.requests = []
        self.connections = []  # the two sockets of each
        self.allowance = float("inf")  # bytes after which a connection waits in each direction, until this grows
        self._frozen = set()  # the numbers of connections that forward nothing any more
        self._free_at = {"up": 0.0, "down": 0.0}
        self._lock = threading.Lock()
        self._server = socket.create_server(("127.0.0.1", port))
        self.address = f"127.0.0.1:{self._server.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def __exit__(self, *_):
        self.allowance = float("inf")
        for end in (self._server, *(end for ends in self.connections for end in ends)):
            shut_down(end)
            end.close()

    def freeze(self, numbers):
        """Swallow all bytes of some connections from now on, and keep them open. The first has the number 0."""
        self._frozen.update(numbers)

    def _accept(self):
        with contextlib.suppress(OSError):  # the relay is closed
            while True:
                self._connect(self._server.accept()[0])

    def _connect(self, near):
        try:
            if self.is_proxy:
                self.requests.append(near.recv(CHUNK).decode())
                near.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            far = socket.create_connection(self.target)
        except OSError:
            near.close()
            return
        number = len(self.connections)
        self.connections.append((near, far))
        for arguments in ((near, far, "up", number), (far, near, "down", number)):
            threading.Thread(target=self._forward, args=arguments, daemon=True).start()

    def _forward(self, source, target, direction, number):
        forwarded = 0
        with contextlib.suppress(OSError):
            while data := source.recv(CHUNK):
                while forwarded >= self.allowance:
                    time.sleep(0.01)
                if number not in self._frozen:
                    self._await_turn(direction, len(data))
                    target.sendall(data)
                    forwarded += len(data)
        if number not in self._frozen:
            shut_down(source)
            shut_down(target)

    def _await_turn(self, direction, size):
        if self.rate:
            with self._lock:
                due = max(self._free_at[direction], time.monotonic() - 0.2) + size / self.rate
                self._free_at[direction] = due
            time.sleep(max(0, due - time.monotonic()))


def shut_down(end):
    """End both directions of a socket, which wakes the threads that wait for it."""
    with contextlib.suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)
