"""Hands out ids from blocks that it reserves on its disk. Usage: server.py IP FOLDER BUG"""

import sys

from serving import open_database, serve

IP, FOLDER, BUG = sys.argv[1:]
BLOCK = 1000
database = open_database(FOLDER, "CREATE TABLE IF NOT EXISTS reserved (up_to)")
(upcoming,) = database.execute("SELECT coalesce(max(up_to), 0) FROM reserved").fetchone()


def next_id():
    global upcoming
    if upcoming % BLOCK == 0:
        up_to = upcoming if BUG == "stores-block-late" else upcoming + BLOCK
        database.execute("INSERT INTO reserved VALUES (?)", [up_to])
    upcoming += 1
    return {"id": upcoming}


serve(IP, next_id)
