//! Tests switchovers with pgjdbc and pgx, which do not use OpenSSL for TLS. `conformance/clients/run` installs them.

use super::Certificates;
use crate::{Cluster, wait};
use redoubt_conformance::{project_path, report_skipped};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The load programs. Each opens four connections.
const LOAD_PROGRAMS: [&str; 2] = ["go/load_pgx.go", "java/load_pgjdbc.java"];
/// The schema for the test load. A client's step is counted only if it arrives over TLS, and in the same session as
/// that client's first step.
const SCHEMA_SQL: &str = "CREATE TABLE counts (client text PRIMARY KEY, pid int, n int, is_fresh bool);
    CREATE FUNCTION step(text) RETURNS int LANGUAGE sql AS $$
        INSERT INTO counts SELECT $1, pid, 1, true FROM pg_stat_ssl WHERE pid = pg_backend_pid() AND ssl
        ON CONFLICT (client) DO UPDATE SET n = counts.n + 1, is_fresh = true WHERE counts.pid = excluded.pid RETURNING n $$";

#[test]
fn jdbc_and_pgx_survive_twenty_switchovers_and_an_upgrade() {
    if ["javac", "apt-get"].iter().any(|tool| Command::new(tool).arg("--version").output().is_err()) {
        return report_skipped("pgjdbc and pgx in switchovers", "they need a JDK and apt");
    }
    let certificates = Certificates::new();
    let cluster = Cluster::start_with(1, |_| [certificates.settings(), vec!["--copies=1".into()]].concat());
    cluster.server.psql("CREATE DATABASE redoubt_clients");
    let watcher = crate::Client::connect_at(crate::loopback_address(cluster.server.port), "redoubt_clients");
    let mut watcher = watcher.expect("connected").with_setup_sql(SCHEMA_SQL);
    let mut drivers = LOAD_PROGRAMS.map(|program| {
        let mut run = Command::new(project_path("conformance/clients/run"));
        run.arg(program).env_remove("REDOUBT_BIN").env("PGPORT", cluster.server.port.to_string());
        run.env("PGSSLROOTCERT", certificates.0.join("localhost.crt"));
        run.stdin(Stdio::piped()).spawn().expect("it starts")
    });
    // There is no timeout here, because an installation may take minutes. The programs have their own time limit.
    let mut wait_for_commits = || {
        watcher.run("UPDATE counts SET is_fresh = false");
        while watcher.run("SELECT count(*) FROM counts WHERE is_fresh") != "8" {
            for (driver, program) in drivers.iter_mut().zip(LOAD_PROGRAMS) {
                assert_eq!(driver.try_wait().expect("a child"), None, "{program} has ended");
            }
            std::thread::park_timeout(Duration::from_millis(50));
        }
    };
    wait_for_commits();
    for words in ["ctl failover"; 20].into_iter().chain(["ctl upgrade"]) {
        wait("there is a reader", || cluster.instances_with_role("reader").len() == 1);
        let said = cluster.run_and_capture_output(words);
        assert!(said.contains(": 9 moved, 0 ended"), "{said}");
        wait_for_commits();
    }
    for mut driver in drivers {
        assert!(driver.wait().expect("it ends with its input").success());
    }
}
