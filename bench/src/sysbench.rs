//! Runs sysbench's OLTP loads with its pgsql driver and parses its output.

use crate::measurement::LoadReport;
use crate::peer::{TestedServer, command_output};
use crate::statistics::percentile;
use redoubt_conformance::Suite;
use std::path::PathBuf;
use std::process::Command;

/// The number of sysbench tables. They are recreated before every round, because some workloads grow or empty them.
const TABLE_COUNT: u32 = 4;
const ROWS_PER_TABLE: u32 = 100_000;

/// An unpacked copy of Debian's sysbench package.
pub struct Sysbench {
    root: PathBuf,
    libraries: std::ffi::OsString,
}

impl Sysbench {
    /// Downloads sysbench unless it is already present.
    ///
    /// # Errors
    /// Returns the reason why it cannot be downloaded or run, such as a missing network.
    pub fn fetch(suite: &Suite) -> Result<Sysbench, String> {
        let tool = redoubt_conformance::project_path("tools/fetch-postgresql");
        let root = PathBuf::from(command_output(Command::new(tool).arg("sysbench"))?);
        let mut places: Vec<PathBuf> = Vec::new();
        for libraries in [root.join("usr/lib"), suite.root.join("usr/lib")] {
            let below = std::fs::read_dir(&libraries).into_iter().flatten().flatten();
            places.extend(below.map(|entry| entry.path()).filter(|path| path.is_dir()));
        }
        let libraries = std::env::join_paths(places).map_err(|error| error.to_string())?;
        let sysbench = Sysbench { root, libraries };
        command_output(sysbench.command().arg("--version"))?;
        Ok(sysbench)
    }

    /// Recreates the tables of a script.
    pub fn prepare(&self, peer: &TestedServer, script: &str, clients: u32) -> Result<(), String> {
        self.run_script(peer, script, clients, &["cleanup"])?;
        self.run_script(peer, script, clients, &["prepare"]).map(drop)
    }

    /// Runs a script for `seconds`.
    pub fn run(
        &self,
        peer: &TestedServer,
        script: &str,
        clients: u32,
        seconds: u32,
    ) -> Result<LoadReport, String> {
        let time = format!("--time={seconds}");
        parse(&self.run_script(peer, script, clients, &["--histogram=on", &time, "run"])?)
    }

    fn run_script(
        &self,
        peer: &TestedServer,
        script: &str,
        clients: u32,
        arguments: &[&str],
    ) -> Result<String, String> {
        let mut command = self.command();
        command.arg(self.root.join("usr/share/sysbench").join(format!("{script}.lua")));
        command.args(["--db-driver=pgsql", "--pgsql-host=127.0.0.1", "--pgsql-user=postgres"]);
        command.args(["--pgsql-db=postgres", &format!("--pgsql-port={}", peer.port())]);
        command.args([
            format!("--threads={clients}"),
            format!("--tables={TABLE_COUNT}"),
            "--rand-type=uniform".into(),
        ]);
        command.args([format!("--table-size={ROWS_PER_TABLE}")]).args(arguments);
        // sysbench prints its errors on standard output.
        let output = command.output().map_err(|error| format!("sysbench: {error}"))?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(said);
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        let lines = said.lines().chain(errors.lines()).filter(|line| line.contains("FATAL"));
        Err(format!("sysbench: {}", lines.take(3).collect::<Vec<_>>().join(" ")))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.root.join("usr/bin/sysbench"));
        command.env("LD_LIBRARY_PATH", &self.libraries);
        command.env("LUA_PATH", self.root.join("usr/share/sysbench/?.lua"));
        command.env("PGSSLMODE", "disable");
        command
    }
}

/// Parses sysbench's report. sysbench retries transactions that hit a deadlock or a duplicate key, so these do not
/// count as failures on any server.
fn parse(text: &str) -> Result<LoadReport, String> {
    let words = |name: &str| -> Option<Vec<f64>> {
        let rest = text.lines().find_map(|line| line.trim_start().strip_prefix(name))?;
        let numbers = rest.split(|c: char| !(c.is_ascii_digit() || c == '.'));
        Some(numbers.filter_map(|word| word.parse().ok()).collect())
    };
    let missing = || format!("sysbench does not say how many transactions there were:\n{text}");
    let transactions = words("transactions:").ok_or_else(missing)?;
    let &[count, tps] = &transactions[..] else { return Err(missing()) };
    let latencies = parse_histogram(text);
    Ok(LoadReport {
        transactions: count as u64,
        failed_transactions: 0,
        tps,
        latency_percentiles_ms: [50.0, 95.0, 99.0].map(|share| percentile(&latencies, share) as f64 / 1000.0),
    })
}

/// Returns the sorted latencies of all transactions in microseconds, read from the histogram lines `value |*** count`.
fn parse_histogram(text: &str) -> Vec<u64> {
    let mut latencies = Vec::new();
    for line in text.lines() {
        let Some((value, bar)) = line.split_once('|') else { continue };
        let value = value.trim().parse::<f64>().ok();
        let count = bar.split_ascii_whitespace().last().and_then(|count| count.parse::<usize>().ok());
        if let Some((value, count)) = value.zip(count) {
            latencies.extend(std::iter::repeat_n((value * 1000.0) as u64, count));
        }
    }
    latencies
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_reports() {
        let check = |text: &str, expect: Option<(u64, f64, [f64; 3])>| {
            let got = parse(text).ok().map(|run| (run.transactions, run.tps, run.latency_percentiles_ms));
            assert_eq!(got, expect, "{text}");
        };
        check(
            "Latency histogram (values are in milliseconds)\n       value  ------------- distribution\n\
             \x20      0.500 |****                                     3\n\
             \x20      2.000 |**                                       1\n\
             SQL statistics:\n    transactions:                        4    (1.33 per sec.)\n",
            Some((4, 1.33, [0.5, 2.0, 2.0])),
        );
        check("    transactions:                        0      (0.00 per sec.)\n", Some((0, 0.0, [0.0; 3])));
        check("FATAL: nothing", None);
    }
}
