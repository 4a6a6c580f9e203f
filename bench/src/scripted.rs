//! The loads in `bench/loads`. Each has `setup.sql` for psql, `transaction.sql` for pgbench, and `check.sql`, which
//! returns a row for each inconsistency.

use crate::peer::{TestedServer, command_output};
use redoubt_conformance::{Suite, path_arg, project_path};

/// Creates the tables of a scripted workload. pgbench's own tables must already exist.
pub fn set_up(suite: &Suite, peer: &TestedServer, load: &str) -> Result<(), String> {
    run_psql_script(suite, peer, load, "setup").map(drop)
}

/// Returns the pgbench arguments that run a load.
pub fn pgbench_arguments(suite: &Suite, peer: &TestedServer, load: &str) -> Result<[String; 2], String> {
    Ok([
        format!("--file={}", script_path(load, "transaction")),
        format!("--scale={}", pgbench_scale(suite, peer)?),
    ])
}

/// Returns an error if the load's tables are inconsistent.
pub fn check_consistency(suite: &Suite, peer: &TestedServer, load: &str) -> Result<(), String> {
    let broken = run_psql_script(suite, peer, load, "check")?;
    if broken.is_empty() { Ok(()) } else { Err(broken) }
}

fn run_psql_script(suite: &Suite, peer: &TestedServer, load: &str, part: &str) -> Result<String, String> {
    let mut psql = suite.program_command("psql");
    psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-v", &format!("scale={}", pgbench_scale(suite, peer)?)]);
    command_output(psql.args(["-f", &script_path(load, part)]).args(peer.psql_arguments()))
}

fn pgbench_scale(suite: &Suite, peer: &TestedServer) -> Result<String, String> {
    peer.run_sql(suite, "SELECT count(*) FROM pgbench_branches")
}

fn script_path(load: &str, part: &str) -> String {
    path_arg(&project_path(format!("bench/loads/{load}/{part}.sql")))
}
