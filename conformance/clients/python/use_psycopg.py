"""psycopg 3: types in both formats, transactions, COPY, named cursors, pipelines, notifications, cancel."""
import datetime as dt
import decimal
import ipaddress
import unittest
import uuid

import psycopg
from psycopg import errors
from psycopg.types.composite import CompositeInfo
from psycopg.types.enum import EnumInfo
from psycopg.types.json import Jsonb
from psycopg.types.range import Range

raises = unittest.TestCase().assertRaises
db = psycopg.connect(autocommit=True)


def one(*query, **options):
    return db.execute(*query, **options).fetchone()[0]


for value in [1, 2**40, 10**30, 1.5, decimal.Decimal("1.50"), True, "é€", b"\0\xff", [[1, None]], uuid.uuid4(),
              dt.date(2020, 2, 29), dt.datetime.now(dt.UTC), dt.timedelta(3, 4), ipaddress.ip_address("::1"),
              Range(dt.date(2020, 1, 1), dt.date(2021, 1, 1))]:
    assert one("SELECT %t", [value]) == one("SELECT %b", [value], binary=True) == value, value

db.execute("CREATE TABLE item (id serial PRIMARY KEY, name text UNIQUE, data jsonb)")
with db.transaction():
    db.cursor().executemany("INSERT INTO item (name, data) VALUES (%s, %s)", [(str(n), Jsonb([n])) for n in range(20)])
    with raises(errors.UniqueViolation) as caught, db.transaction():
        db.execute("INSERT INTO item (name) VALUES ('1')")
    assert caught.exception.diag.constraint_name == "item_name_key"
with db.cursor().copy("COPY item (name) FROM STDIN (FORMAT binary)") as copy:
    for n in range(1000):
        copy.write_row([f"copied {n}"])
with db.cursor().copy("COPY item TO STDOUT") as copy:
    assert len(list(copy.rows())) == 1020

for options in [{}, {"withhold": True}, {"binary": True}]:
    with db.transaction(), db.cursor("pages", scrollable=True, **options) as cursor:
        cursor.execute("SELECT id FROM item WHERE id < %s ORDER BY id", [5])
        assert cursor.fetchmany(3) == [(1,), (2,), (3,)]
        cursor.scroll(-1)
        assert list(cursor) == [(3,), (4,)]

with db.pipeline():
    cursors = [db.execute("SELECT data FROM item WHERE id = %s", [n]) for n in (1, 2)]
    assert [cursor.fetchone() for cursor in cursors] == [([0],), ([1],)]

db.execute("CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TYPE pair AS (a int, b text)")
assert list(EnumInfo.fetch(db, "mood").labels) == ["sad", "glad"]
assert list(CompositeInfo.fetch(db, "pair").field_names) == ["a", "b"]

db.execute("LISTEN news")
with psycopg.connect(client_encoding="latin9") as other:
    other.execute("SELECT pg_notify('news', %s)", ["5 €"])
assert [heard.payload for heard in db.notifies(stop_after=1)] == ["5 €"]

db.add_notice_handler(lambda _: db.cancel_safe())
with raises(errors.QueryCanceled):
    db.execute("DO $$ BEGIN RAISE NOTICE 'running'; LOOP END LOOP; END $$")
assert one("SELECT 1") == 1
