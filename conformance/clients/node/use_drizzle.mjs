// Drizzle: relational queries, prepared statements, nested transactions, upserts.
import assert from 'node:assert/strict'
import { eq, relations, sql } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/node-postgres'
import { integer, pgTable, serial, text } from 'drizzle-orm/pg-core'

const author = pgTable('author', { id: serial().primaryKey(), name: text().unique() })
const book = pgTable('book', { id: serial().primaryKey(), by: integer() })
const written = relations(author, ({ many }) => ({ books: many(book) }))
const writer = relations(book, ({ one }) => ({ author: one(author, { fields: [book.by], references: [author.id] }) }))
const db = drizzle({ connection: {}, schema: { author, book, written, writer } })
await db.execute(`CREATE TABLE author (id serial PRIMARY KEY, name text UNIQUE);
  CREATE TABLE book (id serial PRIMARY KEY, "by" int REFERENCES author)`)

await db.transaction(async db => {
  await db.insert(author).values([{ name: 'Ann' }, { name: 'Bo' }])
  await assert.rejects(db.transaction(db => db.insert(book).values({ by: 9 })), error => error.cause.code === '23503')
  await db.insert(book).values([{ by: 1 }, { by: 1 }])
}, { isolationLevel: 'repeatable read' })
const where = eq(author.name, sql.placeholder('name'))
const find = db.query.author.findFirst({ where, with: { books: { orderBy: book.id, limit: 1 } } }).prepare('find')
assert.deepEqual((await find.execute({ name: 'Ann' })).books, [{ id: 2, by: 1 }])
assert.deepEqual((await find.execute({ name: 'Bo' })).books, [])
const upsert = db.insert(author).values([{ name: 'Bo' }, { name: 'Cy' }])
  .onConflictDoUpdate({ target: author.name, set: { name: 'Bob' } })
assert.deepEqual(await upsert.returning({ inserted: sql`xmax = 0` }), [{ inserted: false }, { inserted: true }])
await db.$client.end()
