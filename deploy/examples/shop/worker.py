"""Ships new orders in batches, when the web service announces one and at least every few seconds."""

import signal
import sys
import time

import psycopg2
import redis
from store import QUEUE, query


def ship() -> None:
    QUEUE.blpop("orders", timeout=5)
    QUEUE.delete("orders")
    if shipped := query("UPDATE orders SET shipped = true WHERE NOT shipped RETURNING id"):
        print("shipped", *shipped)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    while True:
        try:
            ship()
        except (psycopg2.Error, redis.RedisError) as error:
            print("will retry:", error, file=sys.stderr)
        time.sleep(1)
