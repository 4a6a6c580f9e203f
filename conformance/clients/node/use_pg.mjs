// node-postgres: a pool, named statements, errors' fields, COPY, cursors, notifications.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { pipeline } from 'node:stream/promises'
import pg from 'pg'
import copy from 'pg-copy-streams'
import Cursor from 'pg-cursor'

const pool = new pg.Pool({ statement_timeout: 100000 })
const db = await pool.connect()
await db.query('CREATE TABLE item (id serial PRIMARY KEY, name text UNIQUE, tags text[], data jsonb, at timestamptz)')
const values = ['é', ['a', 'b"'], { n: 1 }, new Date()]
const insert = { name: 'insert', text: 'INSERT INTO item VALUES (DEFAULT, $1, $2, $3, $4) RETURNING *', values }
assert.deepEqual(Object.values((await db.query(insert)).rows[0]), [1, ...values])
await db.query('BEGIN')
await assert.rejects(db.query(insert), { code: '23505', table: 'item', constraint: 'item_name_key' })
assert.equal((await db.query('COMMIT')).command, 'ROLLBACK')

await pipeline(Array.from({ length: 150 }, (_, n) => `${n}\n`), db.query(copy.from('COPY item (name) FROM STDIN')))
const cursor = db.query(new Cursor('SELECT * FROM item WHERE id > $1', [1]))
for (const count of [100, 50, 0]) assert.equal((await cursor.read(100)).length, count)
await cursor.close()

await db.query('LISTEN news')
const [[heard]] = await Promise.all([once(db, 'notification'), pool.query("NOTIFY news, 'hello'")])
assert.equal(heard.payload, 'hello')
db.release()
await pool.end()
