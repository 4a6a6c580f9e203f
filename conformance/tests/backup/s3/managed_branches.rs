//! Tests branches and moments of a cluster that archives to a bucket.

use super::bind_listener;
use crate::managed_branches::{branch, query};
use crate::{
    DataDir, count_backup_entries, list_backups, location_setting, run_redoubt, set_and_reload, start,
    wait_until,
};
use redoubt_conformance::s3::{ProxyMode, S3Server, TrafficCounts};

const DIGEST_QUERY: &str = "SELECT count(*), sum(hashtext(n || noise::text)) FROM t";

#[test]
fn a_branch_fetches_only_what_it_reads_and_holds_the_rest() {
    let Some(store) = S3Server::start() else { return };
    let (home, (url, link)) =
        (DataDir::new("parent"), store.proxied_url_with_shared_mode(bind_listener(), "branches"));
    let settings = ["--copies=1", &location_setting(&url), "autovacuum=off", "redoubt.archive_scrub_rate=0"];
    let (server, dir) = (start(&home.0, &settings), &home.0);
    let back_up = || run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    server.psql(
        "CREATE TABLE t (n int PRIMARY KEY, noise bytea);
         INSERT INTO t SELECT n, string_agg(sha512(random()::text::bytea), '')
         FROM generate_series(1, 60000) n, generate_series(1, 25) GROUP BY n ORDER BY n",
    );
    // The first request may only wait for a backup that the load has caused.
    back_up();
    back_up();
    let moment = server.psql("UPDATE t SET noise = 'later' WHERE n = 7; COMMIT; SELECT pg_switch_wal()");
    let time = server.psql("SELECT clock_timestamp()");
    let (digest, backups) = (server.psql(DIGEST_QUERY), list_backups(dir)["base_backups"].clone());
    let backup_bytes = backups.as_array().and_then(|all| all.last()?["bytes"].as_u64()).expect("a size");

    *link.lock().expect("no panic") = ProxyMode::CountTraffic(TrafficCounts::default());
    branch(dir, &["create", "b"]);
    for name in ["b", &moment] {
        assert_eq!(query(&server, name, "SELECT noise = 'later' FROM t WHERE n = 7"), "t");
    }
    server.psql("DELETE FROM t WHERE n = 7");
    let past = format!("SELECT noise = 'later' FROM t FOR SYSTEM_TIME AS OF '{time}' WHERE n = 7");
    assert_eq!(server.psql(&past), "t");
    set_and_reload(&server, "redoubt.branch_idle_timeout", "1s");
    wait_until("the moments release their holds", || count_backup_entries(dir, "holds") == 1);
    let ProxyMode::CountTraffic(traffic) = *link.lock().expect("no panic") else { unreachable!() };
    assert!(traffic.bytes < backup_bytes / 2, "{traffic:?} of {backup_bytes}");

    server.psql("TRUNCATE t");
    back_up();
    set_and_reload(&server, "redoubt.archive_retention", "1s");
    wait_until("the older backups expire", || count_backup_entries(dir, "base_backups") == 1);
    branch(dir, &["reset", "b", "--to-start"]);
    assert_eq!((&query(&server, "b", DIGEST_QUERY), count_backup_entries(dir, "holds")), (&digest, 1));
    let before_delete = query(&server, "b", "SELECT clock_timestamp()");
    query(&server, "b", "DELETE FROM t WHERE n < 100");
    assert_eq!(
        query(&server, "b", &format!("{DIGEST_QUERY} FOR SYSTEM_TIME AS OF '{before_delete}'")),
        digest
    );
    branch(dir, &["drop", "b"]);
    assert_eq!(count_backup_entries(dir, "holds"), 0);
}
