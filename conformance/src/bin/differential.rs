//! `make differential`: random queries to Redoubt and to PostgreSQL, which have to give the same answers.
//!
//! `--seeds a..b` and `--queries n` say how many; each seed's tables are made anew. Every difference is printed with
//! the query and ends the run with a failure. `--executor datafusion` also asks each in both of Redoubt's executors.

use redoubt_conformance::{
    BothExecutors, SideBySide, Suite, Tally, Target, readable_copy, redoubt_binary, scratch_dir, unused_port,
};
use std::process::ExitCode;

/// How many reasons for not running in DataFusion are shown.
const REASONS: usize = 20;

fn main() -> ExitCode {
    match arguments().and_then(|(seeds, queries, in_both)| run(seeds, queries, in_both)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("differential: {error}");
            ExitCode::FAILURE
        }
    }
}

fn arguments() -> Result<(std::ops::Range<u64>, usize, bool), String> {
    let (mut seeds, mut queries, mut in_both) = (0..5, 300, false);
    let mut arguments = std::env::args().skip(1);
    while let Some(option) = arguments.next() {
        let value = arguments.next().ok_or_else(|| format!("{option} wants a value"))?;
        let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{option} {value}: {error}"));
        match option.as_str() {
            "--seeds" => {
                let (from, to) = value.split_once("..").ok_or_else(|| format!("{option} wants a..b"))?;
                seeds = number(from)?..number(to)?;
            }
            "--queries" => queries = number(&value)? as usize,
            "--executor" if value == "datafusion" => in_both = true,
            _ => return Err(format!("{option} {value} is not an option")),
        }
    }
    Ok((seeds, queries, in_both))
}

fn run(seeds: std::ops::Range<u64>, queries: usize, in_both: bool) -> Result<bool, String> {
    let suite = Suite::fetch()?;
    let home = scratch_dir("differential");
    let mut theirs =
        Target::postgres(&readable_copy(&suite, &home)?, &[], home.join("postgresql"), unused_port());
    let mut ours = Target::redoubt(&suite, redoubt_binary(), home.join("redoubt"), unused_port());
    let proxy = in_both
        .then(|| BothExecutors::start(ours.port))
        .transpose()
        .map_err(|error| format!("the proxy: {error}"))?;
    let mut clean = true;
    for seed in seeds {
        theirs.start_fresh()?;
        ours.start_fresh()?;
        proxy.iter().for_each(|proxy| proxy.begin(&format!("seed {seed}")));
        let mut both = SideBySide::new(proxy.as_ref().map_or(ours.port, |proxy| proxy.port), theirs.port)?;
        for (name, tally) in [("", both.run(seed, queries)), (", ordered", both.run_ordered(seed, queries))] {
            let seed = format!("{seed}{name}");
            clean &= report(&seed, &tally.map_err(|error| format!("seed {seed}: {error}"))?);
        }
    }
    if let Some(tally) = proxy.map(|proxy| proxy.tally()) {
        tally.disagreements.iter().for_each(|found| println!("{found}"));
        print!("{}", tally.table(REASONS));
        clean &= tally.disagreements.is_empty();
    }
    Ok(clean)
}

fn report(seed: &str, tally: &Tally) -> bool {
    for (query, what) in &tally.different {
        println!("seed {seed}: {what}\n  {query}");
    }
    println!(
        "seed {seed}: {} same, {} refused by both, {} unsupported, {} timed out, {} different",
        tally.same,
        tally.refused,
        tally.unsupported,
        tally.timed_out,
        tally.different.len()
    );
    tally.different.is_empty()
}
