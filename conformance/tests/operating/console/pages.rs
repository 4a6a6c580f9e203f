//! Tests the answers behind the pages Sessions and Sizes.

use super::*;
use redoubt_conformance::PsqlSession;

#[test]
fn every_role_sees_a_blocker_and_terminating_it_reports_what_happened() {
    let console = Console::start();
    let [root, ann] = ["postgres", "ann"].map(|user| console.log_in(user, "right", "postgres").unwrap());
    console.server.psql("CREATE TABLE t AS SELECT 1 AS v");
    let mut blocker = PsqlSession::start(&console.server);
    blocker.run("BEGIN; UPDATE t SET v = 2;");
    let mut waiter = spawn_psql(&console.server, "UPDATE t SET v = 3");
    wait_for_rows(&console.server, "pg_stat_activity WHERE wait_event_type = 'Lock'");
    let sessions = |ticket| console.request(ticket, json!({ "ask": "sessions" })).unwrap();
    let row = sessions(&root)[0].take();
    let hidden = sessions(&ann);
    let waiting = hidden.as_array().unwrap().iter().find(|one| one["blockers"] == json!([row["pid"]]));
    assert_eq!(waiting.map(|one| &one["is_hidden"]), Some(&json!(true)), "{hidden}");

    let cancel = json!({ "ask": "cancel", "pid": row["pid"], "query_start": row["query_start"] });
    assert_eq!(console.request(&root, cancel), Ok(json!([])));
    let terminate = |start: &Value| {
        console.request(&root, json!({ "ask": "terminate", "pid": row["pid"], "backend_start": start }))
    };
    assert_eq!(terminate(&json!("2001-01-01 00:00+00")), Ok(json!([])));
    assert_eq!(terminate(&row["backend_start"]), Ok(json!([{ "has_ended": true }])));
    assert_eq!(terminate(&row["backend_start"]), Ok(json!([])));
    assert!(waiter.wait().expect("it ends").success());
}

#[test]
fn partitions_count_towards_the_size_of_their_root() {
    let console = Console::start();
    console.server.psql(
        "CREATE TABLE parted (k int PRIMARY KEY) PARTITION BY HASH (k);
         CREATE TABLE even PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
         CREATE TABLE odd PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 1) PARTITION BY RANGE (k);
         CREATE TABLE low PARTITION OF odd FOR VALUES FROM (0) TO (1500);
         CREATE TABLE high PARTITION OF odd DEFAULT;
         INSERT INTO parted SELECT generate_series(1, 3000);
         CREATE TABLE plain AS SELECT generate_series(1, 2000) AS k;
         CREATE INDEX ON plain (k);
         ANALYZE parted, plain",
    );
    let sizes = console.request_as("postgres", json!({ "ask": "sizes", "database": "postgres" }));
    let listed = |kind: &str, columns: [&str; 3]| {
        let rows = sizes[kind].as_array().unwrap_or_else(|| panic!("{sizes}"));
        Value::from_iter(rows.iter().map(|row| json!(columns.map(|column| &row[column]))))
    };
    assert_eq!(
        listed("tables", ["name", "partitions", "rows"]),
        json!([["parted", 3, 3000], ["plain", 0, 2000]])
    );
    assert_eq!(
        listed("indexes", ["name", "table", "partitions"]),
        json!([["parted_pkey", "parted", 3], ["plain_k_idx", "plain", 0]])
    );
    let total =
        console.server.psql("SELECT sum(pg_total_relation_size(relid)) FROM pg_partition_tree('parted')");
    assert_eq!(sizes["tables"][0]["bytes"].to_string(), total);
}
