"""Writes to, checks or counts an SQLite database with WAL and mmap.

SQLite only reads its main file through the mapping. So the writer also counts its commits in a mapped file of its own,
whose modification time does not follow those writes.
"""

import itertools
import mmap
import pathlib
import sqlite3
import sys
import time

COUNTER = pathlib.Path("/db/counter")
db = sqlite3.connect("/db/main.db", timeout=30)
db.execute("pragma mmap_size = 268435456")

if sys.argv[1] == "write":
    db.executescript("pragma journal_mode = wal; pragma wal_autocheckpoint = 50; create table t (a unique, b)")
    COUNTER.write_bytes(bytes(8))
    with COUNTER.open("r+b") as file, mmap.mmap(file.fileno(), 8) as mapped:
        for number in itertools.count(1):
            db.execute("insert into t values (random(), randomblob(500))")
            db.commit()
            mapped[:] = number.to_bytes(8, "little")
            time.sleep(0.003)

[(rows,)] = db.execute("select count(*) from t")
if sys.argv[1] == "count":
    print(rows)
else:
    assert list(db.execute("pragma integrity_check")) == [("ok",)]
    assert rows - int.from_bytes(COUNTER.read_bytes(), "little") in (0, 1)
