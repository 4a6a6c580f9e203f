//! Tests that restores and servers survive bucket failures and the rotation of their credentials.

use super::{ROW_COUNT_QUERY, set_credentials};
use crate::{
    DataDir, location_setting, query_restored, restore, start, start_and_query, start_with_env,
    verify_archive, wait_until,
};
use redoubt_conformance::redoubt_binary;
use redoubt_conformance::s3::{ACCESS_KEY_ID, ProxyMode, S3Server, SECRET_ACCESS_KEY};
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};

const THROTTLE_LOG_REQUESTS: ProxyMode = ProxyMode::RejectMatching("/log/", "503 Slow Down");

#[test]
fn long_jobs_survive_failures_of_seaweedfs() {
    let Some(store) = &S3Server::start() else { return };
    std::thread::scope(|scope| {
        for test in [
            check_restore_waits_for_throttling_store,
            a_download_may_take_longer_than_a_request,
            a_restore_resumes_with_the_objects_it_has_fetched,
            check_upload_may_exceed_request_timeout,
            uploads_have_checksums_if_the_store_requires_them,
            rotated_credentials_are_reloaded,
            the_endpoint_in_the_url_takes_precedence,
        ] {
            scope.spawn(move || test(store));
        }
    });
}

/// Fills an archive with a base backup and, in the log after it, a hundred rows.
fn fill_archive(url: &Path) {
    let home = DataDir::new("filled");
    let server = start(&home.0, &["--copies=1", &location_setting(url)]);
    server.psql("SELECT pg_switch_wal(); CREATE TABLE t AS SELECT generate_series(1, 100); COMMIT; SELECT pg_switch_wal()");
    assert_eq!(server.stop(), Some(0));
}

/// Starts a restore, and returns once the restore has hit a failure that outlasts the S3 client's own retries.
fn begin_restore(url: &Path, home: &DataDir) -> Child {
    let (log, mut command) = (home.0.with_extension("said"), Command::new(redoubt_binary()));
    set_credentials(&mut command).args(["restore", "--copies=1", "--from"]).arg(url).arg("-D").arg(&home.0);
    let child = command.stderr(File::create(&log).expect("a file")).spawn().expect("the binary starts");
    wait_until("it is throttled", || {
        std::thread::park_timeout(std::time::Duration::from_millis(50));
        fs::read_to_string(&log).expect("a file").contains("status code: 503")
    });
    child
}

fn check_restore_waits_for_throttling_store(store: &S3Server) {
    let (url, link) = store.proxied_url("waiting");
    fill_archive(&url);
    for fault in [THROTTLE_LOG_REQUESTS, ProxyMode::RejectMatching("list-type", "503 Slow Down")] {
        link(fault);
        let home = DataDir::new("waiting");
        let mut restore = begin_restore(&url, &home);
        link(ProxyMode::Healthy);
        assert!(restore.wait().expect("it ends").success());
        assert_eq!(start_and_query(&home, &[], ROW_COUNT_QUERY), "100");
    }
}

fn a_download_may_take_longer_than_a_request(store: &S3Server) {
    let (url, link) = store.proxied_url("slow");
    fill_archive(&url);
    link(ProxyMode::StallImageDownloads);
    assert_eq!(query_restored(&url, &["--copies=1"], ROW_COUNT_QUERY), "100");
}

fn a_restore_resumes_with_the_objects_it_has_fetched(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("resumed"), store.proxied_url("resumed"));
    fill_archive(&url);
    link(THROTTLE_LOG_REQUESTS);
    let mut killed = begin_restore(&url, &home);
    assert!(restore(&url, &[], &home.0).expect_err("in use").contains("another command"));
    killed.kill().and_then(|()| killed.wait()).expect("it ends");
    link(ProxyMode::RejectMatching("/log/", "403 Access Denied"));
    assert!(restore(&url, &[], &home.0).expect_err("no log").contains("repeat the command"));
    assert!(verify_archive(&url).expect_err("no log").contains("could not verify"));
    link(ProxyMode::RejectMatching("/bases/", "403 Access Denied"));
    restore(&url, &["--copies=1"], &home.0).expect_err("the manifest is read anew");
    link(ProxyMode::RejectMatching("/images/", "403 Access Denied"));
    restore(&url, &["--copies=1"], &home.0).expect("it has the images");
    assert!(!home.0.join("restore-downloads").exists());
    assert_eq!(start_and_query(&home, &[], ROW_COUNT_QUERY), "100");
}

fn check_upload_may_exceed_request_timeout(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("crawling"), store.proxied_url("crawling"));
    link(ProxyMode::SlowFirstPart);
    let server = start(&home.0, &["--copies=1", &location_setting(&url)]);
    wait_until("it has a base backup", || server.try_psql("SELECT pg_switch_wal()").is_ok());
    verify_archive(&url).expect("a sound archive");
}

fn uploads_have_checksums_if_the_store_requires_them(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("locked"), store.proxied_url("locked"));
    link(ProxyMode::RejectChecksums("501 Not Implemented"));
    let server = start(&home.0, &["--copies=1", &location_setting(&url)]);
    server.psql("CREATE TABLE t (); COMMIT; SELECT pg_switch_wal()");
    for rule in [ProxyMode::RequireChecksums, ProxyMode::RejectChecksums("400 Bad Request")] {
        link(rule);
        server.psql("INSERT INTO t DEFAULT VALUES; COMMIT; SELECT pg_switch_wal()");
    }
    assert_eq!(query_restored(&url, &["--copies=1"], ROW_COUNT_QUERY), "2");
}

fn rotated_credentials_are_reloaded(store: &S3Server) {
    let (home, (url, _link)) = (DataDir::new("renewed"), store.proxied_url("renewed"));
    let file = home.0.with_extension("credentials");
    let renew = |secret| {
        let profile = |name, secret| {
            format!("[{name}]\naws_access_key_id = {ACCESS_KEY_ID}\naws_secret_access_key = {secret}\n")
        };
        fs::write(&file, profile("default", "another") + &profile("backup", secret)).expect("written");
    };
    renew("expired");
    let server = start_with_env(
        &home.0,
        &["--copies=1", &(location_setting(&url) + "&credentials=file")],
        |command| command.env("AWS_SHARED_CREDENTIALS_FILE", &file).env("AWS_PROFILE", "backup"),
    );
    assert!(server.try_psql("SELECT pg_switch_wal()").expect_err("old keys").contains("403"));
    renew(SECRET_ACCESS_KEY);
    wait_until("it archives", || server.try_psql("SELECT pg_switch_wal()").is_ok());
}

/// Checks that an endpoint in the S3 URL overrides those in the environment. The command under test has credentials.
/// Every endpoint variable in its environment points to a test proxy that rejects all requests.
fn the_endpoint_in_the_url_takes_precedence(store: &S3Server) {
    let ((url, _link), (other, link)) = (store.proxied_url("role"), store.proxied_url("role"));
    link(ProxyMode::RejectMatching("", "403 Access Denied"));
    let (_, other) = other.to_str().and_then(|url| url.split_once("endpoint=")).expect("an endpoint");
    let endpoints = [
        "AWS_ENDPOINT_URL_S3",
        "AWS_ENDPOINT_URL_STS",
        "AWS_METADATA_ENDPOINT",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    ];
    let mut command = Command::new(redoubt_binary());
    set_credentials(command.env_clear()).envs(endpoints.map(|name| (name, other)));
    let said = command
        .args(["ctl", "backup", "list", "-D", &format!("{}&credentials=role", url.display())])
        .output();
    assert!(said.as_ref().is_ok_and(|said| said.status.success()), "{said:?}");
}
