"""A chat for the machines of a site. It prints the header that marks a drill, and the body, of each message."""

import http.server


class Chat(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.headers["Berth-Drill"], self.rfile.read(int(self.headers["Content-Length"])).decode(), flush=True)
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


http.server.HTTPServer(("10.0.0.1", 9000), Chat).serve_forever()
