//! The loads in `bench/loads`. Each has `setup.sql` for psql, `transaction.sql` for pgbench, and `check.sql`, which
//! returns a row for each inconsistency.

use crate::peer::{Peer, output_of};
use redoubt_conformance::{Suite, path_arg, project_path};

/// Creates the tables of a load. pgbench's own tables must already exist.
pub fn set_up(suite: &Suite, peer: &Peer, load: &str) -> Result<(), String> {
    psql(suite, peer, load, "setup").map(drop)
}

/// Returns the pgbench arguments that run a load.
pub fn pgbench_arguments(suite: &Suite, peer: &Peer, load: &str) -> Result<[String; 2], String> {
    Ok([format!("--file={}", file(load, "transaction")), format!("--scale={}", scale(suite, peer)?)])
}

/// Returns an error if the load's tables are inconsistent.
pub fn check(suite: &Suite, peer: &Peer, load: &str) -> Result<(), String> {
    let broken = psql(suite, peer, load, "check")?;
    if broken.is_empty() { Ok(()) } else { Err(broken) }
}

fn psql(suite: &Suite, peer: &Peer, load: &str, part: &str) -> Result<String, String> {
    let mut psql = suite.program("psql");
    psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-v", &format!("scale={}", scale(suite, peer)?)]);
    output_of(psql.args(["-f", &file(load, part)]).args(peer.psql_arguments()))
}

fn scale(suite: &Suite, peer: &Peer) -> Result<String, String> {
    peer.sql(suite, "SELECT count(*) FROM pgbench_branches")
}

fn file(load: &str, part: &str) -> String {
    path_arg(&project_path(format!("bench/loads/{load}/{part}.sql")))
}
