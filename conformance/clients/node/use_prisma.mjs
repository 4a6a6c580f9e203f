// Prisma Client: nested writes, relations, enums, JSON filters, grouping, transactions.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { PrismaPg } from '@prisma/adapter-pg'

writeFileSync('schema.prisma', `
generator client {
  provider        = "prisma-client-js"
  output          = "./generated"
  previewFeatures = ["relationJoins"]
}
datasource db {
  provider = "postgresql"
}
enum State {
  DRAFT
  PUBLIC
}
model Blog {
  id    Int    @id @default(autoincrement())
  name  String @unique
  facts Json?
  posts Post[]
}
model Post {
  id     Int      @id @default(autoincrement())
  state  State    @default(DRAFT)
  tags   String[]
  blogId Int
  blog   Blog     @relation(fields: [blogId], references: [id], onDelete: Cascade)
}`)
// Generating does not use the schema engine, which the command would otherwise download.
const env = { ...process.env, CHECKPOINT_DISABLE: '1', PRISMA_SCHEMA_ENGINE_BINARY: '/bin/false' }
execFileSync('node_modules/.bin/prisma', ['generate', '--no-hints'], { env })
const { PrismaClient } = (await import('./generated/index.js')).default
const db = new PrismaClient({ adapter: new PrismaPg({ host: process.env.PGHOST }) })
await db.$executeRaw`CREATE TYPE "State" AS ENUM ('DRAFT', 'PUBLIC')`
await db.$executeRaw`CREATE TABLE "Blog" (id serial PRIMARY KEY, name text NOT NULL UNIQUE, facts jsonb)`
await db.$executeRaw`CREATE TABLE "Post" (id serial PRIMARY KEY, state "State" NOT NULL, tags text[],
  "blogId" int NOT NULL REFERENCES "Blog" ON DELETE CASCADE)`

const { id } = await db.blog.create({ data: { name: 'Ärger', posts: { create: { state: 'PUBLIC', tags: ['a'] } } } })
assert.deepEqual(await db.post.createMany({ data: Array(100).fill({ blogId: id }) }), { count: 100 })
await db.blog.upsert({ where: { name: 'Ärger' }, create: { name: 'Ärger' }, update: { facts: { size: 3 } } })
for (const relationLoadStrategy of ['join', 'query']) {
  const found = await db.blog.findMany({
    relationLoadStrategy,
    where: { name: { startsWith: 'är', mode: 'insensitive' }, facts: { path: ['size'], gt: 2 }, posts: { some: { tags: { has: 'a' } } } },
    select: { _count: true, posts: { select: { id: true }, orderBy: { id: 'desc' }, take: 1 } },
  })
  assert.deepEqual(found, [{ _count: { posts: 101 }, posts: [{ id: 101 }] }])
}
await assert.rejects(db.$transaction(async inside => {
  await inside.post.deleteMany()
  await inside.blog.create({ data: { name: 'Ärger' } })
}, { isolationLevel: 'Serializable' }), { code: 'P2002' })
const groups = await db.post.groupBy({ by: 'state', _count: true, orderBy: { state: 'asc' } })
assert.deepEqual(groups, [{ state: 'DRAFT', _count: 100 }, { state: 'PUBLIC', _count: 1 }])
await db.blog.delete({ where: { id } })
assert.equal(await db.post.count(), 0)
await db.$disconnect()
