"""Prints the service's webhooks, in place of the system that would get them. Usage: receiver.py PORT."""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        print(f"webhook: {event['customer']} {event['type']} {event['item']}", flush=True)
        self.send_response_only(204)
        self.end_headers()

    def do_GET(self):
        """A health check."""
        self.send_response_only(204)
        self.end_headers()


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", int(sys.argv[1])), Receiver).serve_forever()
