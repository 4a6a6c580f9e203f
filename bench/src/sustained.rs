//! The sustained benchmark, which runs each server alone: writes until the log wraps around, kill -9, then reads with a
//! tenth of the data cached.

use crate::cell::{BenchmarkCase, Protocol, Workload};
use crate::measurement::Measurement;
use crate::peer::{ServerKind, TestedServer, command_output};
use crate::{pgbench, recovery};
use redoubt_conformance::Suite;
use redoubt_conformance::disk::device_written_bytes;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

const CLIENTS: u32 = 8;
/// The `shared_buffers` size that holds all the data, in kB per unit of pgbench's scale factor.
/// `SMALL_CACHE_KB_PER_SCALE` holds a tenth of the data.
const LARGE_CACHE_KB_PER_SCALE: u32 = 512 * 1024 / 20;
pub const SMALL_CACHE_KB_PER_SCALE: u32 = 32 * 1024 / 20;
const SCAN_COUNT: usize = 5;
const SCAN_QUERY: &str = "SELECT sum(abalance) FROM pgbench_accounts";
/// Disables the column cache, so that the scan has to read pages.
const NO_COLUMN_CACHE_SETTING: &str = "redoubt.column_cache=0";

/// One server's results in the sustained benchmark.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SustainedResults {
    /// The name of the server configuration.
    pub server: String,
    figures: Vec<(String, f64)>,
}

/// The parameters of the sustained benchmark.
pub struct SustainedBenchmark<'a> {
    /// The PostgreSQL installation whose programs the benchmark runs.
    pub suite: &'a Suite,
    /// The directory for each server's data. It must not exist, and is removed after each server.
    pub home: &'a Path,
    /// pgbench's scale factor.
    pub scale: u32,
    /// The duration of each TPC-B run with eight clients. The warm-up takes half as long, and all other runs take a
    /// sixth as long.
    pub seconds: u32,
}

impl SustainedBenchmark<'_> {
    /// Starts a server, measures it and removes it.
    pub fn run(&self, name: ServerKind) -> Result<SustainedResults, String> {
        let settings = [format!("shared_buffers={}kB", LARGE_CACHE_KB_PER_SCALE * self.scale)];
        let mut peer = TestedServer::start(name, self.suite, self.home, &settings)?;
        let mut sustained = SustainedResults { server: name.to_string(), figures: Vec::new() };
        pgbench::load_realistic_rows(self.suite, peer.port(), self.scale)?;
        self.measure_case(&peer, Workload::Tpcb, Protocol::Prepared, CLIENTS, self.seconds / 2)?;
        let before = device_written_bytes(self.home);
        let prepared = self.measure_case(&peer, Workload::Tpcb, Protocol::Prepared, CLIENTS, self.seconds)?;
        sustained.record("TPC-B prepared, tps", prepared.tps);
        sustained.record("its p99, ms", prepared.latency_ms[2]);
        if let Some((after, before)) = device_written_bytes(self.home).zip(before) {
            sustained.record(
                "written a transaction, kB",
                (after - before) as f64 / 1e3 / prepared.transactions as f64,
            );
        }
        sustained.record("memory, MiB", prepared.peak_memory_kb as f64 / 1024.0);
        self.run_remaining_phases(&mut peer, &mut sustained)?;
        drop(peer);
        std::fs::remove_dir_all(self.home).map_err(|error| format!("{}: {error}", self.home.display()))?;
        // Flush now, so that this server's writes do not slow down the next one.
        command_output(&mut Command::new("sync"))?;
        Ok(sustained)
    }

    fn run_remaining_phases(
        &self,
        peer: &mut TestedServer,
        sustained: &mut SustainedResults,
    ) -> Result<(), String> {
        sustained.record(
            "TPC-B simple, tps",
            self.measure_case(peer, Workload::Tpcb, Protocol::Simple, CLIENTS, self.seconds)?.tps,
        );
        sustained.record(
            "TPC-B prepared, one client, tps",
            self.measure_case(peer, Workload::Tpcb, Protocol::Prepared, 1, self.seconds / 6)?.tps,
        );
        peer.add_setting(format!("shared_buffers={}kB", SMALL_CACHE_KB_PER_SCALE * self.scale));
        if peer.name.is_redoubt() {
            peer.add_setting(NO_COLUMN_CACHE_SETTING.into());
        }
        sustained.record("ready after kill -9, s", recovery::measure_recovery(self.suite, peer, 1, CLIENTS)?);
        let used = command_output(Command::new("du").arg("-sk").arg(self.home))?;
        let used_kb = used.split_whitespace().next().and_then(|word| word.parse::<f64>().ok());
        sustained.record("on disk, GB", used_kb.ok_or(format!("du says {used}"))? * 1024.0 / 1e9);
        let mut reads = self.measure_reads(peer)?;
        for cache in ["a tenth cached", "file cache off"] {
            if cache == "file cache off" && peer.name.is_redoubt() {
                peer.add_setting("redoubt.file_cache_size=0".into());
                peer.kill_and_start()?;
                peer.wait_until_ready(self.suite)?;
                reads = self.measure_reads(peer)?;
            }
            sustained.record(&format!("{cache}: -S, tps"), reads.0.tps);
            sustained.record(&format!("{cache}: scan, s"), reads.1);
            sustained.record(&format!("{cache}: memory, MiB"), reads.0.peak_memory_kb as f64 / 1024.0);
        }
        Ok(())
    }

    /// Measures pgbench's select-only load, after a warm-up that is twice as long as the measurement. Also measures the
    /// median time of a table scan, and checks the scan's result.
    fn measure_reads(&self, peer: &TestedServer) -> Result<(Measurement, f64), String> {
        self.measure_case(peer, Workload::Select, Protocol::Prepared, CLIENTS, self.seconds / 3)?;
        let select =
            self.measure_case(peer, Workload::Select, Protocol::Prepared, CLIENTS, self.seconds / 6)?;
        let expected = peer.run_sql(self.suite, "SELECT sum(delta) FROM pgbench_history")?;
        let mut seconds = Vec::new();
        for _ in 0..SCAN_COUNT {
            let started = Instant::now();
            let sum = peer.run_sql(self.suite, SCAN_QUERY)?;
            seconds.push(started.elapsed().as_secs_f64());
            if sum != expected {
                return Err(format!("{}: the balances sum to {sum}, their history to {expected}", peer.name));
            }
        }
        seconds.sort_by(f64::total_cmp);
        Ok((select, seconds[SCAN_COUNT / 2]))
    }

    fn measure_case(
        &self,
        peer: &TestedServer,
        load: Workload,
        protocol: Protocol,
        clients: u32,
        seconds: u32,
    ) -> Result<Measurement, String> {
        let cell = BenchmarkCase { load, protocol, clients, idle_sessions: 0 };
        Measurement::run_without_failures(self.suite, peer, &cell, seconds)
    }
}

impl SustainedResults {
    fn record(&mut self, name: &str, value: f64) {
        eprintln!("{}: {name}: {}", self.server, format_value(value));
        self.figures.push((name.to_string(), value));
    }

    fn metric(&self, name: &str) -> Option<f64> {
        self.figures.iter().find(|(known, _)| known == name).map(|(_, value)| *value)
    }

    /// Returns the name of the PostgreSQL configuration that this Redoubt server is compared with. Embedded Redoubt is
    /// compared with a single PostgreSQL, and multi-process Redoubt with PostgreSQL under quorum commit. Each pair has
    /// the same number of separately flushed copies.
    fn baseline(&self) -> Option<&str> {
        match ServerKind::by_name(&self.server) {
            Some(ServerKind::Embedded) => Some(ServerKind::PgSingle.as_str()),
            Some(ServerKind::MultiProcess) => Some(ServerKind::PgQuorum.as_str()),
            _ => None,
        }
    }
}

fn format_value(value: f64) -> String {
    if value >= 100.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

/// Formats a Markdown table with a column per server, and the ratio to its baseline in parentheses.
pub fn format_table(all: &[SustainedResults]) -> String {
    let Some(first) = all.first() else { return String::new() };
    let row = |head: &str, cell: &dyn Fn(&SustainedResults) -> String| {
        format!("| {head} | {} |\n", all.iter().map(cell).collect::<Vec<_>>().join(" | "))
    };
    let mut text = row("", &|one| one.server.clone()) + &row("---", &|_| "---".into());
    for (name, _) in &first.figures {
        text += &row(name, &|one| {
            let rival = all.iter().find(|other| Some(other.server.as_str()) == one.baseline());
            match (one.metric(name), rival.and_then(|rival| rival.metric(name))) {
                (Some(own), Some(rival)) => format!("{} ({:.2})", format_value(own), own / rival),
                (own, _) => own.map(format_value).unwrap_or_default(),
            }
        });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_server_is_compared_with_its_baseline() {
        let all = ServerKind::ALL.map(|name| name.to_string()).into_iter().zip([400.0, 100.0, 800.0, 300.0]);
        let all: Vec<_> = all
            .map(|(server, tps)| SustainedResults { server, figures: vec![("tps".into(), tps)] })
            .collect();
        let expect = "| tps | 400 | 100 | 800 (2.00) | 300 (3.00) |";
        assert_eq!(format_table(&all).lines().last(), Some(expect));
    }
}
