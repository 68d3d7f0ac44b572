"""Orders are stored in PostgreSQL. Redis only wakes the worker, so nothing is lost with it."""

import os
from contextlib import closing

import psycopg2
import redis

QUEUE = redis.Redis(os.environ.get("REDIS_HOST", "queue"), socket_connect_timeout=1, socket_timeout=10)
SCHEMA = """
    SELECT pg_advisory_xact_lock(1);
    CREATE TABLE IF NOT EXISTS orders (id bigint PRIMARY KEY, shipped boolean NOT NULL DEFAULT false)
"""


def query(statement: str, *parameters: int) -> list[int]:
    """Runs and commits a statement, and returns the first column. The PG* variables name the database."""
    with closing(psycopg2.connect("connect_timeout=3 tcp_user_timeout=5000 keepalives_idle=5 keepalives_interval=1")) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        try:
            cursor.execute(statement, parameters)
        except psycopg2.errors.UndefinedTable:
            cursor.execute(SCHEMA)
            cursor.execute(statement, parameters)
        return [row[0] for row in cursor]
