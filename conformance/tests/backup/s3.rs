//! Tests the archive in a bucket of a real S3 server. Every location here has a loopback endpoint, and every process
//! has credentials.

mod commands;
mod extension;
mod long_jobs;
mod managed_branches;
mod on_demand;
mod outages;
mod region;

pub(crate) use redoubt_conformance::s3::set_credentials;

use crate::point_in_time::pgbench_command;
use crate::regions::{SHORT_ARCHIVE_INTERVAL, start_standby};
use crate::{
    DataDir, archive_folder, count_backup_entries, list_backups, location_setting, query_clone,
    query_restored, restore_error, run_redoubt, start, verify_archive, wait_until,
};
use redoubt_conformance::members::cluster_status;
use redoubt_conformance::s3::{ProxyMode, S3Server};
use redoubt_conformance::{Server, redoubt_binary};
use region::Region;
use serde_json::Value;
use std::fs;
use std::net::TcpListener;
use std::process::Command;

const ROW_COUNT_QUERY: &str = "SELECT count(*) FROM t";

/// Runs all archive tests against SeaweedFS. The S3 server takes seconds to start, so the tests share one server.
#[test]
fn the_archive_works_on_seaweedfs() {
    let Some(store) = &S3Server::start() else { return };
    std::thread::scope(|scope| {
        for test in [
            all_archive_features_work,
            check_clone_fetches_on_demand,
            a_failing_store_neither_blocks_nor_loses_writes,
            check_region_loss,
            standby_in_other_region_is_promoted,
            outages::rejected_deletes_do_not_stop_log_archiving,
            outages::check_base_backup_resumes,
            outages::check_bulk_load_waits_for_slow_store,
            outages::check_store_without_conditional_writes,
            outages::check_late_conditional_write_fails,
        ] {
            scope.spawn(move || test(store));
        }
    });
}

#[test]
fn backups_and_restores_keep_sixteen_requests_in_flight() {
    const WINDOW: u32 = 16;
    let Some(store) = &S3Server::start() else { return };
    let (home, (url, link)) =
        (DataDir::new("window"), store.proxied_url_with_shared_mode(bind_listener(), "window"));
    let server = start(&home.0, &[&location_setting(&url), "redoubt.archive_head_lag=0", "autovacuum=off"]);
    // With one row on each page, this takes 24 objects.
    server.psql(
        "CREATE TABLE t WITH (fillfactor = 10) AS SELECT repeat('x', 800) FROM generate_series(1, 24 * 512)",
    );
    server.psql("SELECT pg_switch_wal()");
    let check_peak = |job: &dyn Fn()| {
        *link.lock().expect("no panic") = ProxyMode::GatherImageRequests { wanted: WINDOW, held: 0, peak: 0 };
        job();
        let mode = *link.lock().expect("no panic");
        assert!(matches!(mode, ProxyMode::GatherImageRequests { peak: WINDOW, .. }), "{mode:?}");
    };
    check_peak(&|| {
        drop(run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup"))
    });
    assert_eq!(server.stop(), Some(0));
    check_peak(&|| assert_eq!(query_restored(&url, &[], ROW_COUNT_QUERY), (24 * 512).to_string()));
}

fn all_archive_features_work(store: &S3Server) {
    let (home, (url, _link)) = (DataDir::new("bucket"), store.proxied_url("every/use"));
    let server = start(&home.0, &[&location_setting(&url)]);
    server.psql("CREATE TABLE t AS SELECT generate_series(1, 100) n; SELECT pg_switch_wal()");
    let snapshot = |verb| run_redoubt(&["ctl", "snapshot", verb, "s"], &home.0);
    snapshot("create").expect("a snapshot");
    assert!(snapshot("create").expect_err("twice").contains("already exists"));
    snapshot("drop").expect("dropped");
    assert_eq!(count_backup_entries(&url, "snapshots"), 0);
    snapshot("create").expect("the name is free again");
    server.psql("DELETE FROM t WHERE n > 50");
    server.psql("SELECT pg_create_restore_point('p'); DELETE FROM t");
    assert_eq!(query_clone(&url, &["--name", "p"], ROW_COUNT_QUERY), "50");
    run_redoubt(&["backtrack", "--name", "p"], &home.0).expect("backtracked");
    assert_eq!(server.stop(), Some(0));

    let server = start(&home.0, &[&location_setting(&url), "redoubt.archive_retention=1s", "autovacuum=off"]);
    wait_until("the past expires", || count_backup_entries(&url, "restore_points") == 0);
    assert_eq!(server.stop(), Some(0));
    fs::remove_dir_all(&home.0).expect("the volume is lost");
    verify_archive(&url).expect("a sound archive");
    assert_eq!(query_clone(&url, &[], ROW_COUNT_QUERY), "50");
    assert_eq!(query_restored(&url, &["--snapshot", "s"], ROW_COUNT_QUERY), "100");

    let mut command = Command::new(redoubt_binary());
    set_credentials(&mut command)
        .env("AWS_SECRET_ACCESS_KEY", "mistyped")
        .args(["ctl", "backup", "list", "-D"])
        .arg(&url);
    let said = String::from_utf8(command.output().expect("the binary starts").stderr).expect("UTF-8");
    assert!(said.contains("403") && !said.contains("mistyped"), "{said}");
    assert!(
        restore_error(format!("{}&regoin=x", url.display()).as_ref(), &[])
            .contains("invalid option \"regoin\"")
    );
}

fn check_clone_fetches_on_demand(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("demand"), store.proxied_url("demand"));
    let parent = start(&home.0, &[&location_setting(&url), "redoubt.archive_head_lag=1MB", "autovacuum=off"]);
    parent.psql(
        "SELECT pg_switch_wal(); CREATE TABLE t AS SELECT repeat('x', 1800) FROM generate_series(1, 6000)",
    );
    run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
    parent.psql("INSERT INTO t TABLE t LIMIT 2000; COMMIT; SELECT pg_switch_wal()");
    let child = crate::create_clone(&url, &["--on-demand"]);
    assert!(!Server::read_log(&home.0).contains("could not be sorted"));
    parent.kill();
    // The clone cannot store anything locally, so sessions read from the bucket.
    let incoming = child.0.join("origin/incoming");
    fs::remove_dir_all(&incoming).and_then(|()| fs::write(&incoming, "")).expect("replaced");
    let server = start(&child.0, &["archive_mode=off"]);
    assert_eq!(server.psql(ROW_COUNT_QUERY), "8000");
    server.kill();
    fs::remove_file(&incoming).expect("removed");
    let server = start(&child.0, &["archive_mode=off"]);
    wait_until("it has all", || Server::read_log(&child.0).contains("no longer needs"));
    link(ProxyMode::Down);
    assert_eq!(Server::start(&server.kill()).psql(ROW_COUNT_QUERY), "8000");
}

fn a_failing_store_neither_blocks_nor_loses_writes(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("failing"), store.proxied_url("failing"));
    let server = start(&home.0, &[&location_setting(&url), "autovacuum=off", "archive_timeout=1h"]);
    server.psql("CREATE TABLE t (); SELECT pg_switch_wal()");
    let refusals = ["503 Slow Down", "403 Quota Exceeded"].map(ProxyMode::RejectUploads);
    for fault in [ProxyMode::Down, ProxyMode::TruncateUploads, ProxyMode::DropUploadResponses]
        .into_iter()
        .chain(refusals)
    {
        link(fault);
        server.psql("INSERT INTO t DEFAULT VALUES");
        assert!(
            server.try_psql("SELECT pg_switch_wal()").expect_err("no store").contains("s3://backups/failing")
        );
        assert!(cluster_status(&home.0)["writer"]["archiver"]["error"].is_string(), "{fault:?}");
        link(ProxyMode::Healthy);
        wait_until("it works again", || server.try_psql("SELECT pg_switch_wal()").is_ok());
    }
    assert!(Server::read_log(&home.0).contains("503"));
    server.psql("INSERT INTO t DEFAULT VALUES; COMMIT; SELECT pg_switch_wal()");
    let name = server.psql("SELECT last_archived_wal FROM pg_stat_archiver");
    server.kill();
    verify_archive(&url).expect("a sound archive");
    assert_eq!(
        (count_backup_entries(&url, "windows"), &*query_restored(&url, &[], ROW_COUNT_QUERY)),
        (1, "6"),
        "{:#}",
        list_backups(&url)
    );

    let volume = archive_folder(&url).display().to_string();
    let key = format!("{}/{name}", &volume["s3://backups/".len()..volume.find('?').expect("options")]);
    let sound = store.read_object(&key).expect("an object");
    assert!(store.overwrite_object(&key, &sound[..sound.len() - 1]));
    for error in [verify_archive(&url).expect_err("torn"), restore_error(&url, &[])] {
        assert!(error.contains(&format!("\"{name}\" is damaged")), "{error}");
    }
}

fn bind_listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").expect("a port")
}

fn check_region_loss(store: &S3Server) {
    let (home, region, (near, _link)) =
        (DataDir::new("lost"), Region::new("lost"), store.proxied_url("lost"));
    let (far, link) = store.proxied_url_on_listener(region.run(bind_listener), "lost");
    let primary = start(&home.0, &[&location_setting(&near), SHORT_ARCHIVE_INTERVAL, "autovacuum=off"]);
    primary.psql("CREATE TABLE t (at timestamptz); SELECT pg_switch_wal()");
    link(ProxyMode::HighLatency);
    let (there, standby) = region.run(|| start_standby(&far, &[]));
    let insert = || primary.psql("INSERT INTO t VALUES (now()) RETURNING at");
    let cut_off = || {
        link(ProxyMode::Down);
        wait_until("it notices", || cluster_status(&there.0)["standby"]["error"].is_string());
    };
    cut_off();
    let kept = insert();
    link(ProxyMode::HighLatency);
    let lsn = primary.psql("SELECT pg_switch_wal()");
    region.run(|| standby.psql(&format!("WAIT FOR LSN '{lsn}' TIMEOUT 60000")));
    wait_until("it is well", || cluster_status(&there.0)["standby"]["error"].is_null());
    cut_off();
    let lost = insert();
    primary.kill();
    region.run(|| {
        let standby = start(&standby.kill(), &[]);
        assert_eq!(standby.psql(ROW_COUNT_QUERY), "1");
        assert!(
            run_redoubt(&["ctl", "promote"], &there.0).expect_err("in doubt").contains("--allow-data-loss")
        );
        link(ProxyMode::Unresponsive);
        let said =
            run_redoubt(&["ctl", "promote", "--allow-data-loss", "--json"], &there.0).expect("promoted");
        let said: Value = serde_json::from_str(&said).expect("JSON");
        assert!(said["complete"] == false && said["lsn"] == lsn, "{said}");
        let last = said["last_commit"].as_str().expect("a time");
        let check = format!("DELETE FROM t RETURNING at, '{last}'::timestamptz BETWEEN at AND '{lost}'");
        assert_eq!(standby.psql(&check), format!("{kept}|t"));
    });
}

/// Checks the promotion of a standby in another region. The standby is disconnected during the last commits, and
/// fetches them when it is promoted.
fn standby_in_other_region_is_promoted(store: &S3Server) {
    let (home, region, (near, _link)) =
        (DataDir::new("planned"), Region::new("planned"), store.proxied_url("planned"));
    let (far, link) = store.proxied_url_on_listener(region.run(bind_listener), "planned");
    let primary = start(&home.0, &[&location_setting(&near), "redoubt.archive_interval_ms=200"]);
    primary.psql("CREATE TABLE t (); SELECT pg_switch_wal()");
    link(ProxyMode::HighLatency);
    let (there, standby) = region.run(|| start_standby(&far, &[]));
    let script = home.0.with_extension("sql");
    fs::write(&script, "INSERT INTO t DEFAULT VALUES").expect("written");
    let write = || {
        let mut clients =
            pgbench_command(&primary, &["-n", "-c2", "-t100", "-f", script.to_str().expect("UTF-8")]);
        assert!(clients.status().expect("pgbench runs").success());
    };
    write();
    wait_until("it follows", || region.run(|| standby.psql(ROW_COUNT_QUERY)) == "200");
    link(ProxyMode::Down);
    write();
    assert_eq!(primary.stop(), Some(0));
    link(ProxyMode::HighLatency);
    region.run(|| {
        assert!(run_redoubt(&["ctl", "promote"], &there.0).expect("promoted").contains("nothing is lost"));
        assert_eq!(standby.psql(&format!("INSERT INTO t DEFAULT VALUES; {ROW_COUNT_QUERY}")), "401");
    });
}
