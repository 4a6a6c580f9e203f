// TypeORM: synchronize, then no difference between entities and schema; cascades, paging, transactions.
import assert from 'node:assert/strict'
import { DataSource, EntitySchema } from 'typeorm'

const id = { type: 'int', primary: true, generated: true }
const Tag = new EntitySchema({ name: 'tag', columns: { id, name: { type: 'varchar', length: 20, unique: true } } })
const Post = new EntitySchema({
  name: 'post',
  columns: {
    id,
    state: { type: 'enum', enum: ['draft', 'public'], default: 'draft' },
    made: { type: 'timestamptz', createDate: true },
  },
  indices: [{ columns: ['state', 'made'] }],
  relations: { tags: { type: 'many-to-many', target: 'tag', joinTable: true, cascade: true } },
})
const db = await new DataSource({ type: 'postgres', entities: [Post, Tag], synchronize: true }).initialize()
assert.deepEqual((await db.driver.createSchemaBuilder().log()).upQueries, [])
await db.manager.save(Post, [{ tags: [{ name: 'a' }, { name: 'b' }] }, { tags: [] }])
await assert.rejects(db.transaction(inside => inside.save(Post, { tags: [{ name: 'a' }] })), { code: '23505' })
const [[first], count] = await db.manager.findAndCount(Post, { relations: { tags: true }, order: { id: 1 }, take: 1 })
assert.deepEqual([first.state, first.tags.length, count], ['draft', 2, 2])
await db.dropDatabase()
await db.destroy()
