"""SQLAlchemy with Alembic, over both psycopgs: relations, upserts, streaming, reflection, a migration."""
import sqlalchemy as sa
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy.dialects.postgresql import ARRAY, JSONB, insert
from sqlalchemy.orm import DeclarativeBase, Session, joinedload, mapped_column, relationship


class Base(DeclarativeBase):
    pass


class Author(Base):
    __tablename__ = "author"
    id = mapped_column(sa.Integer, sa.Identity(), primary_key=True)
    name = mapped_column(sa.String(40), unique=True, comment="As printed")
    books = relationship("Book", cascade="all, delete-orphan")


class Book(Base):
    __tablename__ = "book"
    id = mapped_column(sa.BigInteger, primary_key=True)
    author_id = mapped_column(sa.ForeignKey("author.id", ondelete="CASCADE"), index=True)
    state = mapped_column(sa.Enum("draft", "printed", name="state"), server_default="draft")
    pages = mapped_column(sa.Integer, sa.CheckConstraint("pages > 0"))
    tags = mapped_column(ARRAY(sa.Text))
    data = mapped_column(JSONB)


for driver in ["psycopg", "psycopg2"]:
    engine = sa.create_engine(f"postgresql+{driver}://")
    Base.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        session.add(Author(name="Ann", books=[Book(pages=n, tags=["a"], data={"n": n}) for n in range(1, 101)]))
        assert len(session.scalars(sa.select(Author).options(joinedload(Author.books))).unique().one().books) == 100
        long = sa.select(Book).where(Book.data["n"].as_integer() > 50, Book.tags.contains(["a"]))
        assert len(list(session.scalars(long.execution_options(yield_per=7)))) == 50
        upsert = insert(Author).values(name="Ann").on_conflict_do_update(index_elements=["name"], set_={"name": "Bo"})
        assert session.scalar(upsert.returning(Author.id)) == 1

    with engine.begin() as db:
        context = MigrationContext.configure(db, opts={"compare_server_default": True})
        assert compare_metadata(context, Base.metadata) == []
        operations = Operations(context)
        operations.add_column("book", sa.Column("price", sa.Numeric(8, 2), server_default="0", nullable=False))
        operations.alter_column("author", "name", type_=sa.Text)
        operations.create_index("cheap", "book", ["price"], postgresql_where=sa.text("price < 5"))
        assert len(compare_metadata(context, Base.metadata)) == 3
        inspector = sa.inspect(db)
        assert inspector.get_foreign_keys("book")[0]["options"] == {"ondelete": "CASCADE"}
        assert inspector.get_check_constraints("book")[0]["sqltext"] == "pages > 0"
        assert [enum["labels"] for enum in inspector.get_enums()] == [["draft", "printed"]]
    Base.metadata.drop_all(engine)
