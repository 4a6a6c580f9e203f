"""psycopg2: bulk insert, COPY in a Windows encoding, named cursors, session modes, function calls."""
import io
import unittest

import psycopg2
from psycopg2 import errors, extras

db = psycopg2.connect("")
with db, db.cursor() as cursor:
    cursor.execute("CREATE TABLE item (id serial PRIMARY KEY, name text, data json, raw bytea)")
    rows = [(f"a\\'{n}", extras.Json({"n": n}), b"\0\\") for n in range(300)]
    made = extras.execute_values(cursor, "INSERT INTO item (name, data, raw) VALUES %s RETURNING id", rows, fetch=True)
    assert made[-1] == (300,)
    cursor.copy_expert("COPY item (name) FROM STDIN (FORMAT csv, ENCODING 'WIN1252')", io.BytesIO(b"5 \x80\r\n"))
    cursor.callproc("repeat", ["ab", 2])
    assert cursor.fetchone() == ("abab",)
    assert extras.register_composite("item", cursor).attnames == ["id", "name", "data", "raw"]

db.set_client_encoding("LATIN9")
db.set_session(isolation_level="REPEATABLE READ", readonly=True)
with db, db.cursor("pages", cursor_factory=extras.NamedTupleCursor) as cursor:
    cursor.itersize = 70
    cursor.execute("SELECT * FROM item WHERE id > %s ORDER BY id", [1])
    first, *_, last = cursor
    assert (first.name, first.data, bytes(first.raw), last.name) == ("a\\'1", {"n": 1}, b"\0\\", "5 €")
with unittest.TestCase().assertRaises(errors.ReadOnlySqlTransaction), db:
    db.cursor().execute("DELETE FROM item")
db.reset()
