# Active Record: a migration both ways, relations, savepoints, bulk upserts, locks, the schema dump.
require "active_record"
require "stringio"

def check(got, expected) = got == expected || raise("#{got.inspect} is not #{expected.inspect}")

class CreateLibrary < ActiveRecord::Migration[6.1]
  def change
    create_table(:authors) { |t| t.text :name, index: { unique: true } }
    create_table :books, id: :uuid do |t|
      t.references :author, foreign_key: true
      t.text :tags, array: true, default: []
      t.jsonb :data
      t.timestamps
    end
  end
end

class Author < ActiveRecord::Base
  has_many :books, dependent: :destroy
end

class Signup < ActiveRecord::Base
  self.table_name = "authors"
  validates :name, uniqueness: { case_sensitive: false }
end

class Book < ActiveRecord::Base
  belongs_to :author
end

ActiveRecord::Base.establish_connection(adapter: "postgresql", encoding: "unicode")
db = ActiveRecord::Base.connection
db.enable_extension "plpgsql"
CreateLibrary.migrate :up
ann = Author.create!(name: "Ann", books: [Book.new(tags: ["a"], data: { n: 1 }), Book.new])
ann.with_lock { check Author.create_or_find_by!(name: "Ann"), ann }
Author.upsert_all([{ name: "Ann" }, { name: "Bo" }], unique_by: :name)
check Author.left_joins(:books).group(:name).count("books.id"), { "Ann" => 2, "Bo" => 0 }
check Book.eager_load(:author).find_by("data @> ?", { n: 1 }.to_json).tags, ["a"]
check %w[ANN Cy].map { |name| Signup.new(name: name).valid? }, [false, true]

# Fixtures are loaded so.
db.disable_referential_integrity { Book.create!(author_id: 99) && Author.create!(id: 99) }
db.reset_pk_sequence! "authors"
check Author.create!.id, 100

dump = ActiveRecord::SchemaDumper.dump(db, StringIO.new).string
check dump.include?('add_foreign_key "books", "authors"'), true
check dump.include?('t.text "tags", default: [], array: true'), true
CreateLibrary.migrate :down
check db.tables, []
