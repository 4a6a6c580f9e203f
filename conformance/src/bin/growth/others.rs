//! Small jobs beside n and 10 n things that they have nothing to do with. Redoubt is compared with itself.

use crate::{Database, Job, Options, parse};

const OTHERS: &str = include_str!("../../../growth/others.sql");
const SMALL_JOBS: &str = include_str!("../../../growth/small.sql");

/// A small job may take so many times as long beside ten times as many other things.
const BAR: f64 = 2.0;
/// A small job counts with the best of so many runs, since one wait for a core takes longer than the job.
const RUNS: usize = 50;

/// Prints a line for each kind of other things and each small job, and says which of them pass.
pub(crate) fn compare(options: &Options, port: u16) -> Result<Vec<bool>, String> {
    let (jobs, mut verdicts) = (parse(SMALL_JOBS), Vec::new());
    for others in parse(OTHERS).iter().filter(|others| options.chooses(others)) {
        let n = options.size_of(others);
        let time = |n| {
            time_beside(others, n, &jobs, port, options).map_err(|error| format!("{}: {error}", others.name))
        };
        let (few, many) = (time(n)?, time(10 * n)?);
        println!("{:48}{n:>10}{:>10}  ratio", format!("{}, times in ms", others.name), 10 * n);
        for ((job, few), many) in jobs.iter().zip(few).zip(many) {
            let ratio = many / few;
            println!(
                "  {:46}{few:10.2}{many:10.2}  {ratio:.1}{}",
                job.name,
                if ratio > BAR { " OVER" } else { "" }
            );
            verdicts.push(ratio <= BAR);
        }
    }
    Ok(verdicts)
}

fn time_beside(others: &Job, n: u64, jobs: &[Job], port: u16, options: &Options) -> Result<Vec<f64>, String> {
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
