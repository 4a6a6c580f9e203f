//! `make sqlsmith`: runs random queries on PostgreSQL and Redoubt, with three default seeds unless others are given.
//!
//! `sqlsmith [--queries=5000] [SEED...]` fails if Redoubt crashes, hangs, reports an internal error, or runs fewer than
//! half of the queries that PostgreSQL runs. The totals of all seeds are written to `sqlsmith.json`.

use redoubt_conformance::{Sqlsmith, SqlsmithScore, Suite};
use std::process::ExitCode;

const DEFAULT_SEEDS: [u32; 3] = [1, 2, 3];
const DEFAULT_QUERY_COUNT: usize = 5000;

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("sqlsmith: {error}");
            ExitCode::from(2)
        }
    }
}

fn run() -> Result<bool, String> {
    let (mut queries, mut seeds) = (DEFAULT_QUERY_COUNT, Vec::new());
    for argument in std::env::args().skip(1) {
        let unknown = || format!("{argument} is neither --queries=N nor a seed");
        match argument.strip_prefix("--queries=") {
            Some(count) => queries = count.parse().map_err(|_error| unknown())?,
            None => seeds.push(argument.parse().map_err(|_error| unknown())?),
        }
    }
    if seeds.is_empty() {
        seeds.extend(DEFAULT_SEEDS);
    }
    let suite = Suite::fetch()?;
    let mut smith = Sqlsmith::start(&suite)?;
    let mut all = SqlsmithScore::default();
    for seed in &seeds {
        let queries = smith.generate_queries(*seed, queries)?;
        let score = smith.run_queries(&queries)?;
        println!("seed {seed}: {}", score.format_table().lines().take(2).collect::<Vec<_>>().join("; "));
        all.merge(score);
    }
    println!("\n{}", all.format_table());
    let mut json = all.to_json();
    json["seeds"] = seeds.into();
    let text = serde_json::to_string_pretty(&json).map_err(|error| error.to_string())?;
    let path = redoubt_conformance::project_path("conformance/sqlsmith.json");
    std::fs::write(&path, text + "\n").map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(all.passes())
}
