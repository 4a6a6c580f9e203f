//! Times small jobs in a database with n and with 10 n unrelated objects. Redoubt is compared only with itself.

use crate::{Job, JobSession, Options, parse_jobs};

const UNRELATED_OBJECTS_SQL: &str = include_str!("../../../growth/others.sql");
const SMALL_JOBS_SQL: &str = include_str!("../../../growth/small.sql");

/// The maximum slowdown of a small job when there are ten times as many unrelated objects.
const MAX_SLOWDOWN: f64 = 2.0;
/// The number of runs of a small job, of which the fastest counts. Many runs are needed because a single wait for a CPU
/// takes longer than the job.
const RUNS_PER_JOB: usize = 50;

/// Times each small job with each kind of unrelated object, and prints a line for each combination. Returns whether
/// each combination passes.
pub(crate) fn check_slowdowns(options: &Options, port: u16) -> Result<Vec<bool>, String> {
    let (jobs, mut verdicts) = (parse_jobs(SMALL_JOBS_SQL), Vec::new());
    for others in parse_jobs(UNRELATED_OBJECTS_SQL).iter().filter(|others| options.is_selected(others)) {
        let n = options.scaled_job_size(others);
        let time = |n| {
            time_jobs_with_objects(others, n, &jobs, port, options)
                .map_err(|error| format!("{}: {error}", others.name))
        };
        let (few, many) = (time(n)?, time(10 * n)?);
        println!("{:48}{n:>10}{:>10}  ratio", format!("{}, times in ms", others.name), 10 * n);
        for ((job, few), many) in jobs.iter().zip(few).zip(many) {
            let ratio = many / few;
            println!(
                "  {:46}{few:10.2}{many:10.2}  {ratio:.1}{}",
                job.name,
                if ratio > MAX_SLOWDOWN { " OVER" } else { "" }
            );
            verdicts.push(ratio <= MAX_SLOWDOWN);
        }
    }
    Ok(verdicts)
}

fn time_jobs_with_objects(
    others: &Job,
    n: u64,
    jobs: &[Job],
    port: u16,
    options: &Options,
) -> Result<Vec<f64>, String> {
    let mut database = JobSession::new(port, others, n, options)?;
    let times = jobs.iter().map(|job| best_time_ms(&mut database, job)).collect();
    database.time_statements(&others.timed_statements)?;
    times
}

fn best_time_ms(database: &mut JobSession, job: &Job) -> Result<f64, String> {
    database.time_statements(&job.set_up)?;
    let mut best = f64::INFINITY;
    for run in 0..RUNS_PER_JOB {
        let statements =
            Vec::from_iter(job.timed_statements.iter().map(|text| text.replace("{run}", &run.to_string())));
        best = best.min(database.time_statements(&statements)?.0 * 1e3);
    }
    Ok(best)
}
