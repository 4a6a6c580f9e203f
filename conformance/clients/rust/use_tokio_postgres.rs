//! Client test for tokio-postgres: binary COPY, pipelining, portals, savepoints and type introspection.

use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{Kind, Type};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [host, port, user, database] = ["PGHOST", "PGPORT", "PGUSER", "PGDATABASE"].map(std::env::var);
    let url = format!("postgres://{}@{}:{}/{}", user?, host?, port?, database?);
    let (mut db, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    db.batch_execute("CREATE TYPE mood AS ENUM ('glad'); CREATE TABLE item (id int UNIQUE, mood mood)")
        .await?;
    let sink = db.copy_in("COPY item (id) FROM STDIN BINARY").await?;
    let mut writer = std::pin::pin!(BinaryCopyInWriter::new(sink, &[Type::INT4]));
    for id in 0..100 {
        writer.as_mut().write(&[&id]).await?;
    }
    assert_eq!(writer.finish().await?, 100);

    let below = db.prepare("SELECT * FROM item WHERE id < $1").await?;
    assert_eq!(below.columns()[1].type_().kind(), &Kind::Enum(vec!["glad".into()]));
    let (few, many) = tokio::try_join!(db.query(&below, &[&2]), db.query(&below, &[&50]))?;
    assert_eq!((few.len(), many.len()), (2, 50));

    let mut transaction = db.transaction().await?;
    let portal = transaction.bind(&below, &[&15]).await?;
    assert_eq!(transaction.query_portal(&portal, 10).await?.len(), 10);
    let twice = transaction.transaction().await?.execute("INSERT INTO item VALUES (1)", &[]).await;
    assert_eq!(twice.expect_err("a duplicate").code(), Some(&SqlState::UNIQUE_VIOLATION));
    assert_eq!(transaction.query_portal(&portal, 10).await?.len(), 5);
    Ok(transaction.commit().await?)
}
