"""asyncpg: a pool, introspection of types, COPY, portals, statements that a migration outdates, timeouts."""
import asyncio
import json
import unittest

import asyncpg

raises = unittest.TestCase().assertRaises


async def main():
    async with asyncpg.create_pool(min_size=2, max_size=4) as pool, pool.acquire() as db:
        await db.execute("""CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE DOMAIN score AS int CHECK (VALUE > 0);
            CREATE TYPE entry AS (mood mood, score score); CREATE TABLE item (id int PRIMARY KEY, entries entry[])""")
        await db.executemany("INSERT INTO item VALUES ($1, $2)", [(n, [("glad", n)]) for n in range(1, 10)])
        assert dict((await db.fetchval("SELECT entries FROM item WHERE id = $1", 3))[0]) == {"mood": "glad", "score": 3}
        assert await db.copy_records_to_table("item", records=[(n, None) for n in range(10, 500)]) == "COPY 490"

        async with db.transaction():
            cursor = await db.cursor("SELECT id FROM item WHERE id > $1 ORDER BY id", 10)
            assert await cursor.forward(5) == 5
            with raises(asyncpg.UniqueViolationError):
                async with db.transaction():
                    await db.execute("INSERT INTO item VALUES (1)")
            assert (await cursor.fetchrow())["id"] == 16
            assert len([row async for row in db.cursor("TABLE item")]) == 499

        assert len(await db.fetchrow("TABLE item")) == 2
        await pool.execute("ALTER TABLE item ADD data jsonb")
        assert len(await db.fetchrow("TABLE item")) == 3
        await db.set_type_codec("jsonb", encoder=json.dumps, decoder=json.loads, schema="pg_catalog")
        assert await db.fetchval("SELECT $1::jsonb -> 'a'", {"a": [1]}) == [1]
        statement = await db.prepare("SELECT * FROM item WHERE id = $1")
        assert (await statement.explain(1, analyze=True))[0]["Plan"]["Actual Rows"] == 1

        with raises(asyncio.TimeoutError):
            await db.execute("SELECT pg_sleep(1000)", timeout=0.5)
        assert await asyncio.gather(*(pool.fetchval("SELECT $1::int", n) for n in range(20))) == list(range(20))


asyncio.run(main())
