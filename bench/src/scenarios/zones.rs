//! Measures a deployment across three zones, with a tenth of the data in `shared_buffers`. Each server runs alone, over
//! the same network links.

use super::storage::memory_bytes;
use super::{SELECT_ONLY_OPTION, Scenario, ScenarioRun, ScenarioSize, TPCB_OPTION, stop, wait_until};
use crate::accounting::resource_usage;
use crate::balloon::MemoryBalloon;
use crate::peer::ServerKind;
use crate::pgbench;
use crate::postgres::Postgres;
use crate::processes::{OwnedProcess, kill_on_parent_exit_command};
use crate::sustained::SMALL_CACHE_KB_PER_SCALE;
use redoubt_conformance::zones::{Network, host_address};
use redoubt_conformance::{redoubt_binary, unused_port};
use std::sync::atomic::Ordering;

pub const SCENARIO: Scenario =
    Scenario { name: "zones", default_size: ScenarioSize { seconds: 20, rounds: 1, scale: 30 }, measure };

/// Creates a table whose rows compress about as well as a typical application's.
const CREATE_POSTS_SQL: &str = "CREATE TABLE posts AS SELECT id, md5(id::text)::uuid AS token, to_timestamp(id * 37) AS at,
    jsonb_build_object('author', id * 7919::int8 % 100000, 'title', md5('t' || id), 'score', sin(id), 'state', 'published') AS body
    FROM generate_series(1, 10000 * (SELECT count(*) FROM pgbench_branches)) id; CREATE INDEX ON posts (token)";
/// A pgbench script that looks up fifty posts.
const READ_POSTS_SCRIPT: &str = "\\set first random(1, 10000 * :scale - 50)
    SELECT max(body ->> 'title') FROM posts
    WHERE token = ANY (ARRAY(SELECT md5((:first + n)::text)::uuid FROM generate_series(0, 49) n));";

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let cache = format!("shared_buffers={}kB", SMALL_CACHE_KB_PER_SCALE * run.size.scale);
    let _balloon =
        MemoryBalloon::allocate_leaving_bytes(memory_bytes(ServerKind::MultiProcess, run.size.scale))?;
    Network::run_in_namespace(|network| {
        if run.server_kinds.contains(&ServerKind::MultiProcess) {
            let (port, members) = start_redoubt(run, &cache)?;
            measure_server(
                run,
                network,
                "redoubt",
                port,
                &Vec::from_iter(members.iter().map(OwnedProcess::pid)),
            )?;
        }
        for (name, standbys) in [("pg-4-of-6", &[2, 3, 4, 5, 6][..]), ("pg-2-of-3", &[3, 5])] {
            if run.server_kinds.contains(&ServerKind::PgQuorum) {
                let (hosts, settings) = (
                    Vec::from_iter(standbys.iter().copied().map(host_address)),
                    [cache.clone(), "listen_addresses=*".into()],
                );
                let server = Postgres::start(run.suite, &run.home.join(name), &hosts, &settings)?;
                measure_server(run, network, name, server.port(), &server.root_pids())?;
            }
        }
        Ok(())
    })
}

/// Starts a cluster across the zones. Returns the writer's port and the processes of the writer and the nodes.
fn start_redoubt(run: &ScenarioRun<'_>, cache: &str) -> Result<(u16, Vec<OwnedProcess>), String> {
    stop(run.start_server(ServerKind::MultiProcess, "redoubt", &[])?)?;
    let (home, port) = (run.home.join("redoubt"), unused_port());
    let start = |words: String| {
        let mut command = kill_on_parent_exit_command();
        command.arg(redoubt_binary()).args(words.split(' ')).arg("-D").arg(home.join("data"));
        OwnedProcess::start(command, &home.join("members.log"))
    };
    let writer = format!("writer -p {port} -c {cache} -c max_connections=300 -c unix_socket_directories=");
    let nodes =
        (1..=6).map(|id| format!("node --id {id} --listen {}:{port} -c redoubt.shards=1", host_address(id)));
    let mut members = nodes.chain([writer]).map(start).collect::<Result<Vec<_>, _>>()?;
    members.reverse();
    wait_until("the writer answers", 100, || run.run_sql(port, "SELECT").is_ok()).map(|()| (port, members))
}

/// Measures one server. The first of `processes` must be the writer.
fn measure_server(
    run: &mut ScenarioRun<'_>,
    network: &Network,
    name: &str,
    port: u16,
    processes: &[u32],
) -> Result<(), String> {
    let (scale, script) = (format!("-s{}", run.size.scale), run.home.join("posts.sql"));
    run.record_duration(&format!("{name}: load"), |run| {
        pgbench::load_realistic_rows(run.suite, port, run.size.scale)
    })?;
    run.run_sql(port, CREATE_POSTS_SQL)?;
    run.run_sql(port, "VACUUM ANALYZE posts")?;
    std::fs::write(&script, READ_POSTS_SCRIPT).map_err(|error| error.to_string())?;
    let posts = format!("--file={}", script.display());
    let loads = [
        ("-S", SELECT_ONLY_OPTION, 8),
        ("50 posts", &posts, 1),
        ("TPC-B", TPCB_OPTION, 1),
        ("TPC-B", TPCB_OPTION, 8),
        ("TPC-B", TPCB_OPTION, 64),
        ("TPC-B", TPCB_OPTION, 256),
    ];
    for _ in 0..run.size.rounds {
        for loss_percent in [1, 0] {
            network.loss_percent.store(loss_percent, Ordering::Relaxed);
            let scan =
                |run: &ScenarioRun<'_>| run.run_sql(port, "SELECT max(abalance) FROM pgbench_accounts");
            run.record_duration(&format!("{name}: a scan with {loss_percent} % loss"), scan)?;
        }
        for (load, script, clients) in loads {
            let options = [script, &scale, &format!("-c{clients}")];
            measure_load(
                run,
                network,
                &format!("{name}: {load}, {clients} clients"),
                (port, &options),
                processes,
            )?;
        }
    }
    Ok(())
}

fn measure_load(
    run: &mut ScenarioRun<'_>,
    network: &Network,
    name: &str,
    (port, options): (u16, &[&str]),
    processes: &[u32],
) -> Result<(), String> {
    let counts = || {
        [[&processes[..1], &processes[1..]].map(|roots| resource_usage(roots).cpu_us), network.bytes_sent()]
            .concat()
    };
    let before = counts();
    let load = run.run_load_with_latencies(port, options)?;
    let each = counts()
        .into_iter()
        .zip(before)
        .map(|(after, before)| after.saturating_sub(before) as f64 / load.transactions as f64);
    let [median, _, p99] = load.latency_percentiles_ms;
    run.record_metric(&format!("{name}, tps; median and p99, ms"), &[load.tps, median, p99]);
    run.record_metric(
        &format!("{name}, us of the writer and of the copies; bytes inside and between zones"),
        &Vec::from_iter(each),
    );
    Ok(())
}
