//! Times small jobs in a database with n and with 10 n unrelated objects. Redoubt is compared only with itself.

use crate::{Database, Job, Options, parse};

const OTHERS: &str = include_str!("../../../growth/others.sql");
const SMALL_JOBS: &str = include_str!("../../../growth/small.sql");

/// The maximum slowdown of a small job when there are ten times as many unrelated objects.
const MAX_RATIO: f64 = 2.0;
/// The number of runs of a small job, of which the fastest counts. Many runs are needed because a single wait for a CPU
/// takes longer than the job.
const RUNS: usize = 50;

/// Prints a line for each kind of unrelated object and each small job, and returns for each whether it passes.
pub(crate) fn compare(options: &Options, port: u16) -> Result<Vec<bool>, String> {
    let (jobs, mut verdicts) = (parse(SMALL_JOBS), Vec::new());
    for others in parse(OTHERS).iter().filter(|others| options.is_selected(others)) {
        let n = options.size_of(others);
        let time = |n| {
            time_with_objects(others, n, &jobs, port, options)
                .map_err(|error| format!("{}: {error}", others.name))
        };
        let (few, many) = (time(n)?, time(10 * n)?);
        println!("{:48}{n:>10}{:>10}  ratio", format!("{}, times in ms", others.name), 10 * n);
        for ((job, few), many) in jobs.iter().zip(few).zip(many) {
            let ratio = many / few;
            println!(
                "  {:46}{few:10.2}{many:10.2}  {ratio:.1}{}",
                job.name,
                if ratio > MAX_RATIO { " OVER" } else { "" }
            );
            verdicts.push(ratio <= MAX_RATIO);
        }
    }
    Ok(verdicts)
}

fn time_with_objects(
    others: &Job,
    n: u64,
    jobs: &[Job],
    port: u16,
    options: &Options,
) -> Result<Vec<f64>, String> {
    let mut database = Database::new(port, others, n, options)?;
    let times = jobs.iter().map(|job| best_ms(&mut database, job)).collect();
    database.time(&others.timed)?;
    times
}

fn best_ms(database: &mut Database, job: &Job) -> Result<f64, String> {
    database.time(&job.set_up)?;
    let mut best = f64::INFINITY;
    for run in 0..RUNS {
        let statements = Vec::from_iter(job.timed.iter().map(|text| text.replace("{run}", &run.to_string())));
        best = best.min(database.time(&statements)?.0 * 1e3);
    }
    Ok(best)
}
