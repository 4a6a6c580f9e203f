//! Grows a volume in rounds and measures memory usage and the restart time after `kill -9` at each size. Then measures
//! the repair of a node.

use super::{Scenario, ScenarioRun, ScenarioSize, member_pid};
use crate::accounting::memory_kb;
use crate::peer::{ServerKind, TestedServer, command_output};
use crate::{recovery, repair};
use redoubt_conformance::members::kill_with_sigkill;

pub const SCENARIO: Scenario =
    Scenario { name: "volume", default_size: ScenarioSize { seconds: 5, rounds: 8, scale: 50 }, measure };

/// Settings under which the caches are already full after the first round, and a killed node is not restarted
/// automatically.
const SETTINGS: [&str; 4] = [
    "shared_buffers=256MB",
    "redoubt.file_cache_size=512MB",
    "redoubt.column_cache=0",
    "restart_after_crash=off",
];
/// Creates the tables. `sample` has 100 MB, which compress to about a fifth.
const CREATE_TABLES_SQL: &str =
    "CREATE TABLE sample AS SELECT n, rpad(string_agg(md5(n || '.' || part), ''), 960) AS body
    FROM generate_series(1, 100000) n, generate_series(1, 12) part GROUP BY n ORDER BY n;
    CREATE TABLE copies (copy int, n int, body text, PRIMARY KEY (copy, n))";

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let ScenarioSize { seconds, rounds, scale } = run.size;
    let mut peer = run.start_server(ServerKind::MultiProcess, "redoubt", &SETTINGS)?;
    command_output(run.client_command("pgbench", peer.port()).args(["-iq", "-s8"]))?;
    peer.run_sql(run.suite, CREATE_TABLES_SQL)?;
    for round in 1..=rounds {
        run.record_duration(&format!("round {round}: load"), |run| {
            ((round - 1) * scale + 1..=round * scale).try_for_each(|copy| {
                peer.run_sql(run.suite, &format!("INSERT INTO copies SELECT {copy}, * FROM sample")).map(drop)
            })
        })?;
        let data_gb = peer.run_sql(run.suite, "SELECT round(pg_database_size('postgres') / 1e9, 1)")?;
        record_memory(run, &peer, &format!("{data_gb} GB, loaded"))?;
        let ready_s = recovery::measure_recovery(run.suite, &mut peer, seconds, 8)?;
        run.record_metric(&format!("{data_gb} GB: from kill -9 to an answer, s"), &[ready_s]);
        record_memory(run, &peer, &format!("{data_gb} GB, started"))?;
    }
    let dir = peer.data_directory.join("data");
    let lost = repair::wipe_node(&dir)?;
    let _node = run.record_duration("repair of node 1", |_| repair::refill_node(&dir, &lost, &[]))?;
    // These nodes have the only other images of the repaired node's pages.
    kill_with_sigkill(&dir, "node-3");
    kill_with_sigkill(&dir, "node-5");
    run.record_duration("a scan of all rows", |run| check_rows(run, &peer, rounds * scale))
}

fn record_memory(run: &mut ScenarioRun<'_>, peer: &TestedServer, when: &str) -> Result<(), String> {
    let nodes = (1..=6).map(|id| member_pid(peer, &format!("node-{id}"))).collect::<Result<Vec<_>, _>>()?;
    let memory_mib = [&[member_pid(peer, "writer")?][..], &nodes].map(|pids| memory_kb(pids) as f64 / 1024.0);
    run.record_metric(&format!("{when}: memory of the writer; of six nodes, MiB"), &memory_mib);
    Ok(())
}

fn check_rows(run: &ScenarioRun<'_>, peer: &TestedServer, copies: u32) -> Result<(), String> {
    let sums =
        |rows: &str| peer.run_sql(run.suite, &format!("SELECT count(*), sum(hash # n # copy) FROM {rows}"));
    let found = sums("(SELECT copy, n, hashtext(body) AS hash FROM copies) hashed")?;
    let expected = sums(&format!(
        "(SELECT n, hashtext(body) AS hash FROM sample OFFSET 0) hashed, generate_series(1, {copies}) copy"
    ))?;
    if found == expected {
        Ok(())
    } else {
        Err(format!("the rows' count and sum are {found}, not {expected}"))
    }
}
