//! Measures 256 clients on more data than fits in memory. Each server runs alone, and Redoubt has archiving on.

use super::{
    SELECT_ONLY_OPTION, Scenario, ScenarioRun, ScenarioSize, TPCB_OPTION, mean, remove_dir, sleep_for,
};
use crate::accounting::resource_usage;
use crate::balloon::MemoryBalloon;
use crate::peer::{ServerKind, TestedServer, command_output};
use crate::pgbench;
use crate::sustained::SMALL_CACHE_KB_PER_SCALE;
use redoubt_conformance::disk::{device_read_counts, device_written_bytes};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

pub const SCENARIO: Scenario =
    Scenario { name: "storage", default_size: ScenarioSize { seconds: 60, rounds: 10, scale: 200 }, measure };

/// Each Redoubt configuration with the PostgreSQL configuration that it is compared with.
const COMPARED_SERVERS: [[ServerKind; 2]; 2] =
    [[ServerKind::Embedded, ServerKind::PgSingle], [ServerKind::MultiProcess, ServerKind::PgQuorum]];

const CLIENTS_OPTION: &str = "-c256";
/// The maximum device reads per transaction allowed for an embedded server, for TPC-B and for pgbench's select-only
/// load.
const MAX_READS_PER_TRANSACTION: [f64; 2] = [1.5, 1.2];

struct LoadResult {
    tps: f64,
    /// Device reads per transaction.
    reads_per_transaction: f64,
}

/// Returns the memory available to a server, its clients and the kernel's page cache together. For a single server,
/// this is two fifths of the data size.
pub(super) fn memory_bytes(name: ServerKind, scale: u32) -> u64 {
    /// The minimum amount of memory that a server is given. PostgreSQL's backends need most of it.
    const MIN_MEMORY_BYTES: u64 = 1_200_000_000;
    let zones = if matches!(name, ServerKind::Embedded | ServerKind::PgSingle) { 1 } else { 3 };
    zones * MIN_MEMORY_BYTES.max(6_000_000 * u64::from(scale))
}

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let (chosen, mut reads) = (run.server_kinds, [0.0; 2]);
    for pair in COMPARED_SERVERS {
        let mut rates = Vec::new();
        for name in pair.into_iter().filter(|name| chosen.contains(name)) {
            let loads = measure_server(run, name)?;
            if name == ServerKind::Embedded {
                reads = loads.each_ref().map(|load| load.reads_per_transaction);
            }
            rates.push(loads.map(|load| load.tps));
        }
        if let [ours, theirs] = rates[..] {
            let percent = [0, 1].map(|load| 100.0 * ours[load] / theirs[load]);
            run.record_metric(&format!("{} against {}: TPC-B and -S, %", pair[0], pair[1]), &percent);
        }
    }
    if reads.iter().zip(MAX_READS_PER_TRANSACTION).any(|(reads, most)| *reads > most) {
        return Err(format!(
            "TPC-B and -S take {reads:.2?} reads, of at most {MAX_READS_PER_TRANSACTION:?}; does a tenth of the free disk hold the file cache?"
        ));
    }
    Ok(())
}

/// Measures one server. Returns two results: that of TPC-B and that of pgbench's select-only load. The TPC-B result
/// covers only the second half of the rounds.
fn measure_server(run: &mut ScenarioRun<'_>, name: ServerKind) -> Result<[LoadResult; 2], String> {
    let ScenarioSize { seconds, rounds, scale } = run.size;
    let mut settings = vec![format!("shared_buffers={}kB", SMALL_CACHE_KB_PER_SCALE * scale)];
    settings.extend(name.is_redoubt().then(|| "archive_mode=on".into()));
    let home = run.home.join(name.as_str());
    let _balloon = MemoryBalloon::allocate_leaving_bytes(memory_bytes(name, scale))?;
    let peer = TestedServer::start(name, run.suite, &home, &settings)?;
    let (load_s, [_, read_kb, written_kb, cpu_us]) =
        measure_costs(&peer, || pgbench::load_realistic_rows(run.suite, peer.port(), scale))?;
    run.record_metric(
        &format!("{name}: load, s; of processor time; MB read; written"),
        &[load_s, cpu_us / 1e6, read_kb / 1e3, written_kb / 1e3],
    );
    if name.is_redoubt() {
        measure_base_backups(run, &peer)?;
    }
    let round = |round| measure_load(run, &peer, &format!("TPC-B, round {round}"), TPCB_OPTION);
    let loads = (1..=rounds).map(round).collect::<Result<Vec<_>, _>>()?;
    let settled =
        |figure: fn(&LoadResult) -> f64| mean(&Vec::from_iter(loads[loads.len() / 2..].iter().map(figure)));
    let writes = LoadResult {
        tps: settled(|load| load.tps),
        reads_per_transaction: settled(|load| load.reads_per_transaction),
    };
    let data_mb = peer.run_sql(run.suite, "SELECT pg_database_size('postgres') / 1e6")?;
    run.record_metric(
        &format!("{name}: data, MB"),
        &[data_mb.parse().map_err(|_| format!("no size: {data_mb}"))?],
    );
    record_sizes(run, &peer, "under load");
    run.measure_tps(peer.port(), &[SELECT_ONLY_OPTION, CLIENTS_OPTION])?;
    let reads = measure_load(run, &peer, "-S", SELECT_ONLY_OPTION)?;
    if name.is_redoubt() {
        let wait_s = (seconds * rounds).min(60);
        peer.run_sql(run.suite, "DROP TABLE pgbench_accounts")?;
        sleep_for(Duration::from_secs(wait_s.into()));
        record_sizes(run, &peer, &format!("{wait_s} s after the drop"));
    }
    drop(peer);
    remove_dir(&home).map(|()| [writes, reads])
}

/// Measures the size of a full base backup and of an incremental one after it. The rows changed in between are spread
/// evenly over the table.
fn measure_base_backups(run: &mut ScenarioRun<'_>, peer: &TestedServer) -> Result<(), String> {
    let backup = |words: &str| run.run_redoubt(&format!("ctl backup {words} -D {}/data", peer.name));
    let create_mb = |is_incremental: bool| -> Result<f64, String> {
        backup(if is_incremental { "create" } else { "create --full" })?;
        let list: serde_json::Value =
            serde_json::from_str(&backup("list --json")?).map_err(|error| error.to_string())?;
        let newest = list["base_backups"].as_array().and_then(|bases| bases.last());
        let bytes = newest
            .filter(|base| base["incremental"] == is_incremental)
            .and_then(|base| base["bytes"].as_f64());
        Ok(bytes.ok_or_else(|| format!("the newest base backup is not of the kind asked for: {list}"))? / 1e6)
    };
    // Let any running backup finish first. The command joins a backup in progress, and one that began during the load
    // lacks most pages.
    backup("create")?;
    let first = create_mb(false)?;
    let rows = format!("ARRAY(SELECT {} * generate_series(1, 1000))", 100 * run.size.scale);
    peer.run_sql(run.suite, &format!("UPDATE pgbench_accounts SET abalance = 1 WHERE aid = ANY ({rows})"))?;
    let second = create_mb(true)?;
    run.record_metric(
        &format!("{}: a base backup, and the next after 1,000 rows changed, MB", peer.name),
        &[first, second],
    );
    Ok(())
}

fn measure_load(
    run: &mut ScenarioRun<'_>,
    peer: &TestedServer,
    name: &str,
    script: &str,
) -> Result<LoadResult, String> {
    let (load, costs) =
        measure_costs(peer, || run.run_load_with_latencies(peer.port(), &[script, CLIENTS_OPTION]))?;
    run.record_metric(
        &format!("{}: {name}, tps; p99, ms", peer.name),
        &[load.tps, load.latency_percentiles_ms[2]],
    );
    let each = costs.map(|cost| cost / load.transactions as f64);
    run.record_metric(
        &format!("{}: {name}, for a transaction: reads; kB read; written; us", peer.name),
        &each,
    );
    Ok(LoadResult { tps: load.tps, reads_per_transaction: each[0] })
}

/// Runs `work` and also returns its costs: disk reads, kB read, kB written, and the server's CPU time in microseconds.
/// Dirty data in the kernel's page cache is flushed, so it counts as written.
fn measure_costs<T>(
    peer: &TestedServer,
    work: impl FnOnce() -> Result<T, String>,
) -> Result<(T, [f64; 4]), String> {
    let counts = || {
        command_output(Command::new("sync").arg("-f").arg(&peer.data_directory))?;
        let ((reads, read_bytes), written_bytes) = device_read_counts(&peer.data_directory)
            .zip(device_written_bytes(&peer.data_directory))
            .ok_or_else(|| {
                format!(
                    "{} is on no disk that the kernel counts for; set TMPDIR",
                    peer.data_directory.display()
                )
            })?;
        Ok::<_, String>([
            reads,
            read_bytes / 1000,
            written_bytes / 1000,
            resource_usage(&peer.root_pids()).cpu_us,
        ])
    };
    let (before, done, after) = (counts()?, work()?, counts()?);
    Ok((done, std::array::from_fn(|at| after[at].saturating_sub(before[at]) as f64)))
}

fn record_sizes(run: &mut ScenarioRun<'_>, peer: &TestedServer, when: &str) {
    let sizes = disk_usage_mb(&peer.data_directory);
    run.record_metric(&format!("{}: directory {when}, MB", peer.name), &[sizes.values().sum()]);
    let (parts, values): (Vec<_>, Vec<_>) = sizes.into_iter().unzip();
    run.record_metric(&format!("{}: {} {when}, MB", peer.name, parts.join("; ")), &values);
}

/// Returns the allocated disk space by category. It does not use `du`, which fails if files are deleted while it runs.
fn disk_usage_mb(home: &Path) -> BTreeMap<&'static str, f64> {
    const OTHER_FILES_LABEL: &str = "pages and the rest";
    let (mut sizes, mut folders) = (BTreeMap::new(), vec![(home.to_owned(), OTHER_FILES_LABEL)]);
    while let Some((folder, part)) = folders.pop() {
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            let Ok(file) = entry.metadata() else { continue };
            let part = match (part, entry.file_name().to_str()) {
                (OTHER_FILES_LABEL, Some("log" | "pg_wal")) => "log",
                (OTHER_FILES_LABEL, Some("archive")) => "archive",
                (OTHER_FILES_LABEL, Some("file_cache")) => "file cache",
                _ => part,
            };
            *sizes.entry(part).or_default() += file.blocks() as f64 * 512.0 / 1e6;
            folders.extend(file.is_dir().then(|| (entry.path(), part)));
        }
    }
    sizes
}
