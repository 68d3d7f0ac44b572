"""Serves the notes in PostgreSQL, or adds one."""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

EDITION = "first"


def add(note: str) -> None:
    with psycopg2.connect("") as database, database.cursor() as cursor:
        cursor.execute("insert into notes values (%s) on conflict do nothing", [note])


class Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with psycopg2.connect("") as database, database.cursor() as cursor:
            cursor.execute("select note from notes order by note")
            notes = ", ".join(note for (note,) in cursor)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{EDITION} build: {notes}\n".encode())


if sys.argv[1] == "migrate":
    add(f"migration {EDITION}")
    print("migrated")
elif sys.argv[1] == "add":
    add(sys.stdin.read().strip())
else:
    ThreadingHTTPServer(("", 8000), Page).serve_forever()
