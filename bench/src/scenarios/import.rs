//! Compares `redoubt import` with `pgcopydb clone` into PostgreSQL. Both copy pgbench's tables from the same PostgreSQL
//! server.

use super::pair::ServerPair;
use super::{Scenario, ScenarioRun, ScenarioSize, remove_dir};
use crate::peer::{ServerKind, command_output};
use redoubt_conformance::project_path;
use std::process::Command;
use std::time::Instant;

pub const SCENARIO: Scenario =
    Scenario { name: "import", default_size: ScenarioSize { seconds: 0, rounds: 3, scale: 10 }, measure };

const CHECK_QUERY: &str = "SELECT count(*), sum(aid), (SELECT count(*) FROM pg_indexes WHERE schemaname = 'public') FROM pgbench_accounts";

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let root = command_output(Command::new(project_path("tools/fetch-postgresql")).arg("pgcopydb"))?;
    let source = run.start_with_pgbench_tables(ServerKind::PgSingle, "source", &["wal_level=logical"])?;
    let (pair, expected) = (ServerPair::start(run, &[])?, run.run_sql(source.port(), CHECK_QUERY)?);
    let uri = |port: u16, database: &str| format!("postgres://postgres@127.0.0.1:{port}/{database}");
    let (from, ours) = (uri(source.port(), "postgres"), pair.0[1].port());
    let (import, work) =
        (format!("import {from} --target {}", uri(ours, "moved")), run.home.join("pgcopydb"));
    let (mut copies, mut cutovers) = (Vec::new(), Vec::new());
    for round in 0..run.size.rounds {
        pair.run_sql(run, "CREATE DATABASE moved")?;
        copies.push(pair.measure_each(round, |port| {
            if port == ours {
                return time_ms(|| run.run_redoubt(&import));
            }
            let mut command = Command::new(format!("{root}/usr/bin/pgcopydb"));
            command.env_clear().env("PATH", run.suite.bin_dir()).env("HOME", &work);
            command.args(["clone", "--source", &from, "--target", &uri(port, "moved"), "--dir"]).arg(&work);
            time_ms(|| command_output(&mut command))
        })?);
        let found = pair.measure_each(0, |port| {
            command_output(run.client_command("psql", port).args(["-XAtqc", CHECK_QUERY, "moved"]))
        })?;
        if found.iter().any(|contents| *contents != expected) {
            return Err(format!("the source has {expected}, and the copies have {found:?}"));
        }
        cutovers.push(time_ms(|| run.run_redoubt(&format!("{import} --cutover")))?);
        pair.run_sql(run, "DROP DATABASE moved (FORCE)")?;
        remove_dir(&work)?;
    }
    run.record_comparison("schema, rows and indexes", "ms", &copies);
    run.record_metric("Redoubt's cutover, ms", &cutovers);
    Ok(())
}

fn time_ms(work: impl FnOnce() -> Result<String, String>) -> Result<f64, String> {
    let started = Instant::now();
    work().map(|_| started.elapsed().as_secs_f64() * 1000.0)
}
