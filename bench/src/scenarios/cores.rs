//! Separates the server's speed from the client's. On a few shared cores pgbench takes much of the machine, so each
//! case also runs with pgbench on a core of its own, and beside the floor, a server that does no work.
//!
//! Each layout starts its own servers, because Redoubt sizes its thread pools by the cores that it may use at startup.

use super::{SELECT_ONLY_OPTION, Scenario, ScenarioRun, ScenarioSize, TPCB_OPTION, remove_dir, wait_until};
use crate::affinity::Cores;
use crate::cell::Protocol;
use crate::floor::Floor;
use crate::measurement::LoadReport;
use crate::peer::ServerKind;
use crate::pgbench;
use crate::pgbouncer::PgBouncer;
use crate::statistics::MinMedianMax;

pub const SCENARIO: Scenario =
    Scenario { name: "cores", default_size: ScenarioSize { seconds: 2, rounds: 3, scale: 10 }, measure };

/// The loads with their pgbench options. The reads come first, so that they see tables without dead rows. Only a sample
/// of them is logged, because logging takes the client's time.
const LOADS: [(&str, &[&str]); 2] =
    [("select-only", &[SELECT_ONLY_OPTION, "--sampling-rate=0.1"]), ("TPC-B", &[TPCB_OPTION])];
const PROTOCOLS: [(&str, Protocol); 2] = [("prepared", Protocol::Prepared), ("unnamed", Protocol::Extended)];
const CLIENT_COUNTS: [u32; 3] = [8, 64, 256];
const MIN_POOLED_CLIENTS: u32 = 64;
const POOLED_NAME: &str = "pg-pgbouncer";

/// A division of the cores between pgbench and the servers.
struct Layout {
    name: &'static str,
    client_cores: Cores,
    client_threads: u32,
    server_cores: Cores,
}

struct Case {
    load_options: &'static [&'static str],
    protocol: Protocol,
    clients: u32,
}

/// A server's name and port.
type Endpoint = (&'static str, u16);

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let pgbouncer = PgBouncer::fetch(run.home);
    match &pgbouncer {
        // The package is bookworm's. Support for prepared statements came in PgBouncer 1.21.
        Ok(PgBouncer { version, .. }) => run.record_skipped(
            &format!("{POOLED_NAME}, prepared"),
            &format!("{version} does not support prepared statements in transaction mode"),
        ),
        Err(reason) => run.record_skipped(POOLED_NAME, reason),
    }
    let all = Cores::allowed()?;
    let mut layouts =
        vec![Layout { name: "shared", client_cores: all, client_threads: 2, server_cores: all }];
    match all.split_last() {
        Some((client_cores, server_cores)) => {
            layouts.push(Layout { name: "pinned", client_cores, client_threads: 1, server_cores });
        }
        None => run.record_skipped("pinned", "there is only one core"),
    }
    layouts.iter().try_for_each(|layout| measure_layout(run, layout, pgbouncer.as_ref().ok()))
}

fn measure_layout(
    run: &mut ScenarioRun<'_>,
    layout: &Layout,
    pgbouncer: Option<&PgBouncer>,
) -> Result<(), String> {
    let (pool, floor, postgres, redoubt) = layout.server_cores.run(|| {
        let start = |kind: ServerKind| run.start_server(kind, kind.as_str(), &[]);
        let (postgres, redoubt) = (start(ServerKind::PgSingle)?, start(ServerKind::Embedded)?);
        let pool = pgbouncer.map(|program| program.start(postgres.port())).transpose()?;
        let floor =
            Floor::start(&run.home.join("floor.log")).map_err(|error| format!("the floor: {error}"))?;
        Ok((pool, floor, postgres, redoubt))
    })?;
    let mut endpoints = Vec::new();
    for server in [&postgres, &redoubt] {
        pgbench::load_tables(run.suite, server, run.size.scale)?;
        endpoints.push((server.name.as_str(), server.port()));
    }
    endpoints.push(("floor", floor.port));
    if let Some(pool) = &pool {
        wait_until("PgBouncer responds", 10, || run.run_sql(pool.port, "SELECT 1").is_ok())?;
        endpoints.insert(1, (POOLED_NAME, pool.port));
    }
    for (load, load_options) in LOADS {
        // This case also makes PgBouncer open its connections.
        let warm_up = Case { load_options, protocol: Protocol::Extended, clients: MIN_POOLED_CLIENTS };
        endpoints.iter().try_for_each(|endpoint| warm_up.run(run, layout, *endpoint).map(drop))?;
        for (statements, protocol) in PROTOCOLS {
            for clients in CLIENT_COUNTS {
                let name = format!("{}, {load}, {statements}, {clients} clients", layout.name);
                measure_case(run, layout, &name, &Case { load_options, protocol, clients }, &endpoints)?;
            }
        }
    }
    drop(pool);
    let directories = [postgres, redoubt].map(|server| server.data_directory.clone());
    directories.iter().try_for_each(|directory| remove_dir(directory))
}

/// Runs and records all rounds of a case. The ratios are to the first endpoint.
fn measure_case(
    run: &mut ScenarioRun<'_>,
    layout: &Layout,
    name: &str,
    case: &Case,
    endpoints: &[Endpoint],
) -> Result<(), String> {
    let is_pooled = case.clients >= MIN_POOLED_CLIENTS && case.protocol != Protocol::Prepared;
    let endpoints = Vec::from_iter(endpoints.iter().filter(|(name, _)| is_pooled || *name != POOLED_NAME));
    let mut reports = vec![Vec::new(); endpoints.len()];
    for round in 0..run.size.rounds as usize {
        // Each round starts with a different server.
        for index in (0..endpoints.len()).cycle().skip(round).take(endpoints.len()) {
            reports[index].push(case.run(run, layout, *endpoints[index])?);
        }
    }
    for (index, ((server, _), rounds)) in endpoints.iter().zip(&reports).enumerate() {
        let rates = Vec::from_iter(rounds.iter().map(|round| round.tps));
        let p99s_ms = Vec::from_iter(rounds.iter().map(|round| round.latency_percentiles_ms[2]));
        run.record_metric(&format!("{name}, {server}, tps"), &rates);
        run.record_metric(&format!("{name}, {server}, p99, ms"), &p99s_ms);
        let ratios = rates.iter().zip(&reports[0]).map(|(rate, baseline)| rate / baseline.tps);
        if let Some(ratio) = MinMedianMax::from_values(ratios.collect()).filter(|_| index > 0) {
            let name = format!("{name}, {server}, median, least and greatest, times {}", endpoints[0].0);
            run.record_metric(&name, &[ratio.median, ratio.min, ratio.max]);
        }
    }
    Ok(())
}

impl Case {
    fn run(
        &self,
        run: &ScenarioRun<'_>,
        layout: &Layout,
        (server, port): Endpoint,
    ) -> Result<LoadReport, String> {
        // pgbench's duration includes connecting, which takes PostgreSQL a while with hundreds of clients.
        let seconds = run.size.seconds * self.clients.div_ceil(128);
        let (protocol, clients, threads) = (self.protocol.as_str(), self.clients, layout.client_threads);
        let options = format!("-M{protocol} -c{clients} -j{threads} -T{seconds}");
        let options = Vec::from_iter(options.split(' ').chain(self.load_options.iter().copied()));
        let report = layout.client_cores.run(|| run.run_load_with_latencies(port, &options));
        report.map_err(|error| format!("{server}: {error}"))
    }
}
