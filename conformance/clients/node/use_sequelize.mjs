// Sequelize: sync and alter, relations, findOrCreate, upsert, transactions, reflection.
import assert from 'node:assert/strict'
import { DataTypes, Op, Sequelize } from 'sequelize'

const { PGHOST, PGPORT, PGUSER, PGDATABASE } = process.env
const db = new Sequelize(`postgres://${PGUSER}@${PGHOST}:${PGPORT}/${PGDATABASE}`, { logging: false })
const Author = db.define('author', { name: { type: DataTypes.STRING, unique: true } })
const Book = db.define('book', { state: DataTypes.ENUM('draft', 'printed'), data: DataTypes.JSONB })
Author.hasMany(Book, { onDelete: 'CASCADE' })
await db.sync({ force: true })

const [ann, made] = await Author.findOrCreate({ where: { name: 'Ann' } })
assert.ok(made)
await Book.bulkCreate([1, 2, 3].map(n => ({ authorId: ann.id, state: 'draft', data: { n } })))
await db.sync({ alter: true })
assert.equal((await Author.upsert({ name: 'Ann' }))[0].id, ann.id)
await assert.rejects(db.transaction(async transaction => {
  await Book.destroy({ where: {}, transaction })
  await Author.create({ name: 'Ann' }, { transaction })
}), { name: 'SequelizeUniqueConstraintError' })
const found = await Author.findOne({ include: { model: Book, where: { 'data.n': { [Op.gt]: 1 } } } })
assert.equal(found.books.length, 2)

const schema = db.getQueryInterface()
assert.deepEqual((await schema.describeTable('books')).state.special, ['draft', 'printed'])
assert.equal((await schema.getForeignKeyReferencesForTable('books'))[0].referencedTableName, 'authors')
assert.deepEqual((await schema.showIndex('books')).map(index => index.name), ['books_pkey'])
await db.drop({ cascade: true })
await db.close()
