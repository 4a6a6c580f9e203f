//! Tests that a transaction larger than the nodes' log can commit while no other session is active.

use redoubt_conformance::{Server, scratch_dir, unused_port};
use std::sync::mpsc;
use std::time::Duration;

#[test]
fn a_single_large_commit_finishes_with_a_small_log() {
    let settings = [
        "redoubt.log_size=128MB",
        "redoubt.log_lazy_size=64MB",
        "autovacuum=off",
        "wal_consistency_checking=",
    ];
    let arguments: Vec<_> = settings.iter().flat_map(|setting| ["-c", setting]).collect();
    let server = Server::start_with(&scratch_dir("small-log").join("data"), unused_port(), &arguments);
    // The data is incompressible.
    server.psql(
        "CREATE TABLE t AS SELECT string_agg(sha512(n::text::bytea), '') FROM generate_series(1, 32000) n",
    );
    let (mut psql, (done, ended)) = (server.psql_command(), mpsc::channel());
    psql.args(["-qc", "INSERT INTO t SELECT t.* FROM t, generate_series(1, 25)"]);
    std::thread::spawn(move || done.send(psql.status()));
    let status = ended.recv_timeout(Duration::from_secs(120)).expect("the commit is answered");
    assert!(status.expect("psql runs").success());
}
