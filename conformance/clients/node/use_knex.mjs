// Knex: migrations both ways, batches, upserts, row locks, reflection, cancel on a timeout.
import assert from 'node:assert/strict'
import knex from 'knex'

const migrations = {
  create: {
    up: db => db.schema.createTable('item', table => {
      table.increments()
      table.string('name').unique()
      table.integer('parent').references('item.id')
      table.timestamps(true, true)
    }),
    down: db => db.schema.dropTable('item'),
  },
  widen: {
    up: db => db.schema.alterTable('item', table => table.text('name').notNullable().alter()),
    down: db => db.schema.alterTable('item', table => table.string('name').alter()),
  },
}
const migrationSource = {
  getMigrations: async () => Object.keys(migrations),
  getMigrationName: name => name,
  getMigration: async name => migrations[name],
}
const db = knex({ client: 'pg', connection: { host: process.env.PGHOST }, migrations: { migrationSource } })
assert.deepEqual(await db.migrate.latest(), [1, ['create', 'widen']])
assert.equal((await db('item').columnInfo('name')).type, 'text')
await db.batchInsert('item', Array.from({ length: 100 }, (_, n) => ({ name: `n${n}` })), 30)
assert.deepEqual(await db('item').insert({ name: 'n1', parent: 1 }, 'id').onConflict('name').merge(), [{ id: 2 }])
await db.transaction(async inside => {
  const next = async db => (await db('item').orderBy('id').first().forUpdate().skipLocked()).id
  assert.deepEqual([await next(inside), await next(db)], [1, 2])
})
await assert.rejects(db.raw('SELECT pg_sleep(1000)').timeout(500, { cancel: true }), { name: 'KnexTimeoutError' })
await db.migrate.rollback()
assert.equal(await db.schema.hasTable('item'), false)
await db.destroy()
