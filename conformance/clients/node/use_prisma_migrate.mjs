// Prisma Migrate's engine, in its WebAssembly build: `migrate deploy`, `db push` and `db pull`.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { PrismaPg } from '@prisma/adapter-pg'
import { bindMigrationAwareSqlAdapterFactory } from '@prisma/driver-adapter-utils'
import * as bindings from '@prisma/schema-engine-wasm/schema_engine_bg'
import pg from 'pg'

const code = readFileSync('node_modules/@prisma/schema-engine-wasm/schema_engine_bg.wasm')
const { instance } = await WebAssembly.instantiate(code, { './schema_engine_bg.js': bindings })
bindings.__wbg_set_wasm(instance.exports)
instance.exports.__wbindgen_start()

const source = 'datasource db {\n  provider = "postgresql"\n}\n'
const models = (more = '', state = '') => `${source}
enum State {
  DRAFT
  PUBLIC
  ${state}
}
model Blog {
  id    Int    @id @default(autoincrement())
  name  String @unique @db.VarChar(40)
  facts Json?
  posts Post[]
  @@index([facts(ops: JsonbPathOps)], type: Gin)
}
model Post {
  id     String   @id @default(dbgenerated("gen_random_uuid()")) @db.Uuid
  state  State    @default(DRAFT)
  tags   String[] @default(["new"])
  at     DateTime @default(now())
  blogId Int
  blog   Blog     @relation(fields: [blogId], references: [id], onDelete: Cascade)
  ${more}
  @@index([blogId, at(sort: Desc)])
}`
const files = content => ({ files: [{ path: 'schema.prisma', content }] })
const filters = { externalTables: [], externalEnums: [] }
// The adapter does not know the catalogs' type "char", with PostgreSQL either. It is told that this is text.
const asText = { 18: 25, 1002: 1009 }
const retype = ({ fields }) => fields.forEach(field => (field.dataTypeID = asText[field.dataTypeID] ?? field.dataTypeID))
const pool = new pg.Pool().on('connect', client => client.connection.prependListener('rowDescription', retype))
const adapter = bindMigrationAwareSqlAdapterFactory(new PrismaPg(pool))
const engine = await bindings.SchemaEngine.new({ datamodels: [['schema.prisma', models()]] }, () => {}, adapter)
const push = async schema => (await engine.schemaPush({ force: true, schema: files(schema), filters })).executedSteps

const to = { tag: 'schemaDatamodel', ...files(models()) }
const { stdout: script } = await engine.diff({ from: { tag: 'empty' }, to, script: true, exitCode: null, filters })
const migrationsList = {
  baseDir: 'migrations',
  lockfile: { path: 'migration_lock.toml', content: 'provider = "postgresql"' },
  shadowDbInitScript: '',
  migrationDirectories: [{ path: '1_first', migrationFile: { path: 'migration.sql', content: { tag: 'ok', value: script } } }],
}
assert.deepEqual(await engine.applyMigrations({ migrationsList, filters }), { appliedMigrationNames: ['1_first'] })
assert.deepEqual(await engine.applyMigrations({ migrationsList, filters }), { appliedMigrationNames: [] })
assert.equal(await push(models()), 0, 'the catalogs say what the models say')

const changed = models('price Decimal? @db.Decimal(9, 2)', 'HIDDEN')
assert.equal(await push(changed), 2)
assert.equal(await push(changed), 0)

const request = { schema: files(source), baseDirectoryPath: '.', force: true, compositeTypeDepth: 0, namespaces: null }
const pulled = (await engine.introspect(request)).schema.files[0].content
assert.match(pulled, /price +Decimal\? +@db\.Decimal\(9, 2\)/)
assert.equal(await push(pulled), 0)
assert.equal(await push(models()), 2, 'an enum loses a value')
// The engine never gives its connection back.
process.exit(0)
