"""A web server on loopback that can break off and ignore ranges."""

import contextlib
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer


class FileServer(HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), FileHandler)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.files = {}
        self.has_ranges = True
        self.breaks = []  # after how many bytes each of the next answers ends
        self.answers = []  # the status, headers and bytes that the next requests get instead
        self.starts = []  # the first byte that each request asked for


class FileHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        server = self.server
        server.starts.append(int(self.headers.get("Range", "bytes=0-").removeprefix("bytes=").rstrip("-")))
        if server.answers:
            self.send_answer(*server.answers.pop(0))
            return
        start = server.starts[-1] if server.has_ranges else 0
        content = server.files.get(self.path[1:])
        if content is None or start >= len(content):
            self.send_error(404 if content is None else 416)
            return
        self.send_response(206 if start else 200)
        if start:
            self.send_header("Content-Range", f"bytes {start}-{len(content) - 1}/{len(content)}")
        self.send_header("Content-Length", str(len(content) - start))
        self.end_headers()
        end = start + server.breaks.pop(0) if server.breaks else None
        self.wfile.write(content[start:end])

    def send_answer(self, status, headers, body):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        """Keep the output of tests clean."""


@contextlib.contextmanager
def serve_files():
    with FileServer() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()
