//! Tests the system views that monitoring tools read while the server is under load.

use super::{query_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::{RawClient, encode_startup};

const LOGICAL_REPLICATION_ARGS: [&str; 2] = ["-c", "wal_level=logical"];

#[test]
fn slot_lag_is_reported_in_bytes_and_in_time() {
    let server = start("slot-lag", &LOGICAL_REPLICATION_ARGS);
    server.psql("SELECT pg_create_logical_replication_slot('s', 'test_decoding')");
    server.psql("CREATE TABLE t (v text); INSERT INTO t SELECT repeat(md5(g::text), 32) FROM generate_series(1, 1000) g");
    let megabytes = "SELECT redoubt_slot_lag_bytes(slot_name) / 1000000 FROM pg_replication_slots";
    assert_eq!(server.psql(megabytes), "1");
    server.psql("SELECT pg_replication_slot_advance('s', pg_current_wal_lsn())");
    assert_eq!(server.psql(megabytes), "0");

    server.psql("INSERT INTO t VALUES ('')");
    let mut follower = RawClient::connect(server.port);
    assert!(follower.send_bytes(&encode_startup(b"user\0postgres\0replication\0database\0\0")));
    follower.read_until_ready();
    send_query(&mut follower, "START_REPLICATION SLOT s LOGICAL 0/0");
    wait_until("all is sent", || server.psql("SELECT state FROM pg_stat_replication") == "streaming");
    assert!(follower.send(b'd', &[&b"r"[..], &1_u64.to_be_bytes().repeat(4), &[0]].concat()));
    wait_until("the lag shows", || server.psql("SELECT flush_lag > '0' FROM pg_stat_replication") == "t");
}

/// Checks that the system view columns that PostgreSQL fills in are filled in here too. `filled.txt` is the query's
/// output on PostgreSQL 15 under this load, minus the differences that `docs/sql.md` explains.
#[test]
fn system_view_columns_populated_by_postgresql_are_also_populated() {
    let server =
        start("filled-columns", &[LOGICAL_REPLICATION_ARGS, ["-c", "max_prepared_transactions=1"]].concat());
    let [main, waiter] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    server.psql(include_str!("../sql/catalog_functions/objects.sql"));
    for sql in include_str!("system_views/load.sql").lines() {
        assert!(main.query(sql).iter().all(|message| message.kind != b'E'), "{sql}");
    }
    send_query(waiter, "UPDATE busy SET n = 0 WHERE id = 1");
    wait_until("it waits", || server.psql("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1");
    let filled = query_summary(main, include_str!("system_views/filled.sql"));
    let wanted = include_str!("system_views/filled.txt").lines().filter_map(|line| line.split_once(": "));
    let wanted =
        wanted.flat_map(|(view, columns)| columns.split(' ').map(move |column| format!("{view}.{column}")));
    let empty = Vec::from_iter(wanted.filter(|column| !filled.split(' ').any(|own| own == column)));
    assert!(empty.is_empty(), "NULL or zero in every row: {empty:?}");
}
