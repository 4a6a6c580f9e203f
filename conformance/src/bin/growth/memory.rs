//! Measures the memory that Redoubt uses for a job, and runs jobs whose data exceeds its memory limit.

use crate::{JOBS_SQL, Job, JobSession, Options, TimedQueryResult, parse_jobs, query_summary};

/// The maximum memory that any statement of a benchmark job may use when the job runs at ten times its usual size.
pub(crate) const MAX_PEAK_MB: f64 = 128.0;
/// The settings of the server for `--rows`.
pub(crate) const LOW_MEMORY_SETTINGS: &[&str] =
    &["redoubt.verify_plans=off", "redoubt.memory_limit=300MB", "shared_buffers=32MB"];

/// Runs a job, and appends to `peaks_mb` the highest peak memory of any of its statements, including the set-up
/// statements.
pub(crate) fn measure_peak_memory(
    port: u16,
    job: &Job,
    n: u64,
    options: &Options,
    peaks_mb: &mut Vec<f64>,
) -> TimedQueryResult {
    const PEAK_MEMORY_SQL: &str =
        "SELECT peak_statement_bytes / 2 ^ 20 FROM redoubt_session_memory() WHERE pid = pg_backend_pid()";
    let mut database = JobSession::new(port, job, n, options)?;
    let outcome = database.time_statements(&job.timed_statements)?;
    let peak = query_summary(&mut database.client, PEAK_MEMORY_SQL)?.concat();
    peaks_mb.push(peak.parse().map_err(|_| format!("the peak is no number: {peak}"))?);
    Ok(outcome)
}

/// Runs each job that scales by row count with `rows` rows, and returns for each whether it finished.
pub(crate) fn run_jobs_exceeding_memory(options: &Options, port: u16, rows: u64) -> Vec<bool> {
    println!("{:48}{:>10}{:>12}", format!("{rows} rows"), "seconds", "peak in MB");
    let finishes = |job: &Job| {
        let mut peaks_mb = Vec::new();
        let outcome = measure_peak_memory(port, job, rows, options, &mut peaks_mb);
        match &outcome {
            Ok((seconds, _)) => println!("{:48}{seconds:10.1}{:12.1}", job.name, peaks_mb[0]),
            Err(error) => println!("{:48}{error}", job.name),
        }
        outcome.is_ok()
    };
    parse_jobs(JOBS_SQL)
        .iter()
        .filter(|job| job.name.starts_with("rows:") && options.is_selected(job))
        .map(finishes)
        .collect()
}
