//! Runs pgbench and parses its output.

use crate::cell::{BenchmarkCase, HIGH_CLIENT_COUNT, Workload};
use crate::measurement::LoadReport;
use crate::peer::{TestedServer, command_output};
use crate::statistics::percentile;
use redoubt_conformance::{SeededRng, Suite};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

/// Fills the tables with `pgbench -i`. Returns the elapsed seconds.
pub fn load_tables(suite: &Suite, peer: &TestedServer, scale: u32) -> Result<f64, String> {
    let started = Instant::now();
    let mut command = suite.program_command("pgbench");
    command.args(["-i", "-q", "-s", &scale.to_string()]).args(connection_arguments(peer));
    command_output(&mut command)?;
    Ok(started.elapsed().as_secs_f64())
}

/// Fills pgbench's tables like `load`, but puts random hexadecimal digits in the filler column. These rows compress to
/// about half their size, whereas pgbench's own compress to a tenth.
pub fn load_realistic_rows(suite: &Suite, port: u16, scale: u32) -> Result<f64, String> {
    let client = |program: &str, arguments: &[&str]| {
        let mut command = suite.program_command(program);
        command.args(arguments).args(["-h127.0.0.1", "-Upostgres", &format!("-p{port}"), "postgres"]);
        command
    };
    let small_tables = format!(
        "INSERT INTO pgbench_branches SELECT bid, 0 FROM generate_series(1, {scale}) bid;
         INSERT INTO pgbench_tellers SELECT tid, (tid + 9) / 10, 0 FROM generate_series(1, 10 * {scale}) tid"
    );
    let started = Instant::now();
    command_output(&mut client("pgbench", &["-iq", "-Idt"]))?;
    command_output(&mut client("psql", &["-Xqc", &small_tables]))?;
    let failed = |error: io::Error| format!("loading the accounts: {error}");
    let mut copy = client("psql", &["-Xqc", "COPY pgbench_accounts FROM STDIN"])
        .stdin(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let written = write_accounts(BufWriter::new(copy.stdin.take().expect("it is piped")), scale);
    if !copy.wait().map_err(failed)?.success() {
        return Err("COPY of the accounts failed".into());
    }
    written.map_err(failed)?;
    command_output(&mut client("pgbench", &["-iq", "-Ivp"]))?;
    Ok(started.elapsed().as_secs_f64())
}

fn write_accounts(mut out: impl Write, scale: u32) -> io::Result<()> {
    const ACCOUNTS_PER_BRANCH: u64 = 100_000;
    let mut dice = SeededRng::new(0);
    for aid in 1..=ACCOUNTS_PER_BRANCH * u64::from(scale) {
        write!(out, "{aid}\t{}\t0\t", aid.div_ceil(ACCOUNTS_PER_BRANCH))?;
        (0..7).try_for_each(|_| write!(out, "{:012x}", dice.next_below(1 << 48)))?;
        writeln!(out)?;
    }
    out.flush()
}

/// Runs a benchmark case for at least `seconds`. Latencies are taken from pgbench's per-transaction log.
pub fn run(
    suite: &Suite,
    peer: &TestedServer,
    cell: &BenchmarkCase,
    seconds: u32,
) -> Result<LoadReport, String> {
    let script = match cell.load {
        Workload::Scripted(load) => crate::scripted::pgbench_arguments(suite, peer, load)?,
        load => ["-b".into(), load.script().into()],
    };
    // pgbench's duration includes connecting, which takes PostgreSQL several seconds with hundreds of clients.
    let seconds = seconds.max((cell.clients / 20).min(60));
    // A pgbench thread polls all its sockets for each response, so many clients need more threads.
    let threads = if cell.clients < HIGH_CLIENT_COUNT { 2 } else { cell.clients / 20 };
    let directory = redoubt_conformance::scratch_dir("pgbench");
    let prefix = directory.join("log");
    let mut command = suite.program_command("pgbench");
    command.args(script).args(["-n", "-M", cell.protocol.as_str()]);
    command.args(["-c", &cell.clients.to_string(), "-j", &threads.to_string(), "-T", &seconds.to_string()]);
    command.arg("-l").arg(format!("--log-prefix={}", prefix.display())).args(connection_arguments(peer));
    let said = command_output(&mut command);
    let latencies = read_latencies(&directory);
    std::fs::remove_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut run = parse(&said?)?;
    let mut latencies = latencies?;
    latencies.sort_unstable();
    run.latency_percentiles_ms =
        [50.0, 95.0, 99.0].map(|share| percentile(&latencies, share) as f64 / 1000.0);
    Ok(run)
}

/// Returns the pgbench arguments for connecting to a server.
pub fn connection_arguments(peer: &TestedServer) -> Vec<String> {
    ["-h", "127.0.0.1", "-p", &peer.port().to_string(), "-U", "postgres", "postgres"]
        .map(str::to_string)
        .to_vec()
}

/// Returns the latencies from the pgbench logs in a directory, in microseconds. The latency is the third field of each
/// line. Failed transactions have a word there and are skipped.
pub fn read_latencies(directory: &Path) -> Result<Vec<u64>, String> {
    let mut latencies = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(|error| error.to_string())? {
        let path = entry.map_err(|error| error.to_string())?.path();
        let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        latencies.extend(
            text.lines().filter_map(|line| line.split_ascii_whitespace().nth(2)?.parse::<u64>().ok()),
        );
    }
    Ok(latencies)
}

/// Parses pgbench's report.
pub fn parse(text: &str) -> Result<LoadReport, String> {
    let number = |name: &str| -> Option<f64> {
        let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
        rest.trim_start().split(|c: char| !(c.is_ascii_digit() || c == '.')).next()?.parse().ok()
    };
    let missing = |name: &str| format!("pgbench does not say \"{name}\":\n{text}");
    let needed = |name: &str| number(name).ok_or_else(|| missing(name));
    Ok(LoadReport {
        transactions: needed("number of transactions actually processed:")? as u64,
        failed_transactions: needed("number of failed transactions:")? as u64,
        tps: needed("tps =")?,
        latency_percentiles_ms: [0.0; 3],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_reports() {
        let check = |text: &str, expect: Option<(u64, u64, f64)>| {
            let got = parse(text).ok().map(|run| (run.transactions, run.failed_transactions, run.tps));
            assert_eq!(got, expect, "{text}");
        };
        check(
            "number of transactions actually processed: 842\nnumber of failed transactions: 3 (0.356%)\n\
             latency average = 2.281 ms\ntps = 876.794722 (without initial connection time)\n",
            Some((842, 3, 876.794722)),
        );
        check("number of transactions actually processed: 842\n", None);
        check("", None);
    }
}
