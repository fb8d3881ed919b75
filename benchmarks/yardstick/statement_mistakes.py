"""Wrappers that each put one mistake into a call to the database. examples.py copies them into its mutants."""

import re


def _ignoring(call, result):
    def changed(*args, **named):
        try:
            return call(*args, **named)
        except Exception:
            return result

    return changed


def error_means_yes(call):
    """Go on after an error as if the statement had worked."""
    return _ignoring(call, True)


def error_means_no(call):
    """Go on after an error as if the statement had matched nothing."""
    return _ignoring(call, None)


def without_row_lock(query):
    """Select rows without locking them."""
    return lambda statement, **values: query(re.sub("FOR UPDATE( SKIP LOCKED)?", "", statement), **values)


def select_then_update(query):
    """Check the condition of an UPDATE in one transaction, and write in another."""

    def changed(statement, **values):
        parts = re.fullmatch(r"UPDATE (\w+) (.*?)WHERE (.*)RETURNING (.*)", statement, re.DOTALL)
        table, change, condition, columns = parts.groups()
        row = query(f"SELECT id FROM {table} WHERE {condition}", **values)
        update = f"UPDATE {table} {change} WHERE id = %(found)s RETURNING {columns}"
        return row and query(update, found=row["id"], **values)

    return changed


def set_then_expire(set_key):
    """Give a key its time to live with a second command."""
    return lambda key, value, px, **named: set_key(key, value, **named) and set_key.__self__.pexpire(key, px)


def script_as_commands(evaluate):
    """Send the two commands of the script that checks the owner one after the other."""
    database = evaluate.__self__

    def changed(script, count, key, owner, command, *args):
        return database.get(key) == owner and database.execute_command(command, key, *args)

    return changed
