// postgres.js: pipelines, savepoints, cursors, statements that a migration outdates, cancel.
import assert from 'node:assert/strict'
import postgres from 'postgres'

let endless
const sql = postgres({ max: 1, onnotice: () => endless.cancel() })
await sql`CREATE TABLE item (id int PRIMARY KEY, tags text[])`
await sql.begin(async sql => {
  await sql`INSERT INTO item ${sql(Array.from({ length: 25 }, (_, id) => ({ id, tags: ['a'] })))}`
  await assert.rejects(sql.savepoint(sql => sql`INSERT INTO item VALUES (1)`), { code: '23505' })
})
const find = async id => (await sql`SELECT * FROM item WHERE id = ${id}`)[0]
assert.deepEqual((await Promise.all([1, 2, 3].map(find))).map(row => row.id), [1, 2, 3])
await sql`ALTER TABLE item ADD done bool DEFAULT false`
assert.deepEqual(await find(1), { id: 1, tags: ['a'], done: false })

const sizes = []
for await (const rows of sql`TABLE item`.cursor(10)) sizes.push(rows.length)
assert.deepEqual(sizes, [10, 10, 5])

await assert.rejects(sql.begin(async sql => sql.prepare('two-phase')), { code: '55000' })
endless = sql`DO $$ BEGIN RAISE NOTICE 'running'; LOOP END LOOP; END $$`.execute()
await assert.rejects(endless, { code: '57014' })
await sql.end()
