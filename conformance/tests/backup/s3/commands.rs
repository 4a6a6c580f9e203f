//! Tests commands whose bucket rejects requests or is slow.

use super::ROW_COUNT_QUERY;
use crate::paused::PausedCommand;
use crate::{DataDir, location_setting, restore, run_redoubt, start, wait_until};
use redoubt_conformance::members::{MemberProcess, cluster_status};
use redoubt_conformance::s3::{ProxyMode, S3Server, set_credentials};
use redoubt_conformance::{Daemon, Server, etcd_path, redoubt_binary, unused_port_range};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

const BACKTRACK_ARGS: &[&str] = &["backtrack", "--name", "p"];

/// Creates a stopped cluster whose table is empty, but had a hundred rows at its restore point.
fn create_stopped_cluster(url: &Path) -> DataDir {
    let home = DataDir::new("stopped");
    let server = start(&home.0, &["--copies=1", &location_setting(url)]);
    server.psql("SELECT pg_switch_wal(); CREATE TABLE t AS SELECT generate_series(1, 100)");
    server.psql("SELECT pg_create_restore_point('p'); DELETE FROM t");
    assert_eq!(server.stop(), Some(0));
    home
}

#[test]
fn a_backtrack_denied_by_s3_fails_and_can_be_retried() {
    let Some(store) = &S3Server::start() else { return };
    let (url, link) = store.proxied_url("denied");
    let home = create_stopped_cluster(&url);
    let backtrack = PausedCommand::start_and_pause_at("backtrack-marked", BACKTRACK_ARGS, &home.0);
    link(ProxyMode::RejectUploads("403 Access Denied"));
    let log = backtrack.finish().expect_err("it is denied");
    assert!(log.contains("403") && log.contains("run it again, or undo it"), "{log}");
    link(ProxyMode::Healthy);
    run_redoubt(BACKTRACK_ARGS, &home.0).expect("finished");
    assert_eq!(start(&home.0, &[&location_setting(&url)]).psql(ROW_COUNT_QUERY), "100");
}

#[test]
fn promotion_sees_a_completed_backtrack_despite_a_slow_object_store() {
    let Some(store) = &S3Server::start() else { return };
    let (url, link) = store.proxied_url("delayed");
    let (home, there) = (create_stopped_cluster(&url), DataDir::new("standby"));
    let backtrack = PausedCommand::start_and_pause_at("backtrack-written", BACKTRACK_ARGS, &home.0);
    link(ProxyMode::DelayMatching("PUT", 6));
    backtrack.finish().expect("backtracked");
    link(ProxyMode::Healthy);
    restore(&url, &["--standby", "--copies=1"], &there.0).expect("a standby");
    link(ProxyMode::DelayMatching("list-type", 3));
    let standby = start(&there.0, &["archive_mode=off"]);
    wait_until("it has read the archive", || cluster_status(&there.0)["standby"]["complete_at"].is_string());
    let said = run_redoubt(&["ctl", "promote", "--allow-data-loss"], &there.0).expect("promoted");
    assert!(said.contains("up to the primary's clean stop"), "{said}");
    assert_eq!(standby.psql(ROW_COUNT_QUERY), "100");
}

/// Starts an etcd with a new single-copy cluster. Returns it and the option that joins the cluster.
fn start_etcd_cluster(dir: &Path) -> (Daemon, String) {
    let port = unused_port_range(2);
    let [url, peer] = [port, port + 1].map(|port| format!("http://127.0.0.1:{port}"));
    let mut command = Command::new(etcd_path());
    command.args([
        "--listen-client-urls",
        &url,
        "--advertise-client-urls",
        &url,
        "--listen-peer-urls",
        &peer,
    ]);
    let daemon = Daemon::start(command.arg("--data-dir").arg(dir).stderr(Stdio::null()), port);
    let (mut init, mut token) = (Command::new(redoubt_binary()), Vec::new());
    init.args(["cluster", "init", "--copies=1", "--metadata", &url.replace("http", "etcd")]);
    wait_until("the cluster is made", || {
        token = init.output().expect("the binary starts").stdout;
        !token.is_empty()
    });
    (daemon, format!("--join={}", String::from_utf8_lossy(&token).trim()))
}

#[test]
fn instances_stay_stopped_until_a_backtrack_denied_by_s3_is_finished() {
    let Some(store) = &S3Server::start() else { return };
    let ((url, link), home) = (store.proxied_url("machines"), DataDir::new("machines"));
    let (_etcd, join) = start_etcd_cluster(&home.0.with_file_name("etcd"));
    let _node = MemberProcess::run(&home.0.with_file_name("node"), &["node", "--zone=a", &join]);
    let server = start(&home.0, &[&join, "redoubt.writer_lease_ms=10s", &location_setting(&url)]);
    server.psql("SELECT pg_switch_wal(); CREATE TABLE t AS SELECT generate_series(1, 100)");
    server.psql("SELECT pg_create_restore_point('p'); DELETE FROM t");
    // The second attempt fails before it has written anything itself.
    for step in ["backtrack-marked", "volume-opened"] {
        let backtrack = PausedCommand::start_and_pause_at(step, BACKTRACK_ARGS, &home.0);
        link(ProxyMode::RejectUploads("403 Access Denied"));
        let log = backtrack.finish().expect_err("it is denied");
        assert!(log.contains("403") && log.contains("all instances stay stopped"), "{log}");
        link(ProxyMode::Healthy);
    }
    let said = run_redoubt(&["upgrade-postgres", "--to=18"], &home.0).expect_err("half of a backtrack");
    assert!(said.contains("finish or undo it first"), "{said}");
    run_redoubt(BACKTRACK_ARGS, &home.0).expect("finished");
    assert_eq!(server.psql(ROW_COUNT_QUERY), "100");
    assert!(!Server::read_log(&home.0).contains("a backtrack was interrupted"), "{}", server.log_tail());
    assert_eq!(server.stop(), Some(0));
}

#[test]
fn https_on_a_machine_without_certificates_names_them() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("s3://backups/a?endpoint=https://{}", listener.local_addr().expect("an address"));
    let mut command = Command::new(redoubt_binary());
    let output = set_credentials(&mut command).args(["ctl", "backup", "list", "-D", &url]).output();
    let log = String::from_utf8_lossy(&output.expect("it runs").stderr).into_owned();
    assert!(log.contains("No CA certificates"), "{log}");
}
