"""Appends the reports of writer.sh to one file for each set of data, in the current folder."""

import socketserver

# The services of a drill run too, but on copies of the data.
DRILL = "10.0.0.14"


class Reports(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            data, _, report = line.decode().partition(" ")
            if data.isalnum() and report.endswith("\n") and self.client_address[0] != DRILL:
                with open(data, "a") as ledger:
                    ledger.write(report)


socketserver.ThreadingTCPServer.request_queue_size = 256
socketserver.ThreadingTCPServer(("10.0.0.1", 9000), Reports).serve_forever()
