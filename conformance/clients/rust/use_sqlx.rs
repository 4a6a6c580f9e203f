//! Client test for sqlx: a pool, arrays, transactions, notifications, and the query descriptions that its macros need.

use sqlx::postgres::{PgConnectOptions, PgListener, PgPool};
use sqlx::{Executor, SqlSafeStr};

#[tokio::main(flavor = "current_thread")]
async fn main() -> sqlx::Result<()> {
    let db = PgPool::connect_with(PgConnectOptions::new()).await?;
    db.execute("CREATE TABLE item (id bigserial PRIMARY KEY, name text, parent bigint)").await?;
    let insert = sqlx::query_scalar::<_, i64>("INSERT INTO item (name) SELECT unnest($1) RETURNING id");
    assert_eq!(insert.bind(["a", "b", "c"]).fetch_one(&db).await?, 1);
    let mut transaction = db.begin().await?;
    assert_eq!(transaction.execute("DELETE FROM item").await?.rows_affected(), 3);
    transaction.rollback().await?;

    // sqlx reads the nullability of columns from the catalogs. For outer joins, see the README.
    let join = "SELECT a.id, a.name, b.id FROM item a JOIN item b ON b.id = a.parent";
    assert_eq!(db.describe(join.into_sql_str()).await?.nullable, [Some(false), Some(true), Some(false)]);

    let mut listener = PgListener::connect_with(&db).await?;
    listener.listen("news").await?;
    db.execute("NOTIFY news, 'hello'").await?;
    assert_eq!(listener.recv().await?.payload(), "hello");
    Ok(())
}
