//! The simulator's command line. It runs one seed with a readable trace, or a range of seeds with event counts.

use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use redoubt_sim::{EventCoverage, Fault, Options, REQUIRED_EVENTS, Script, Trace, find_unneeded_faults, run};

const USAGE: &str = "redoubt-sim (--seed N | --seeds A..B) [--without fault,fault] [--script name] [--tails | --copies N] [--discards] [--images] [--cold-pages] [--long-outages] [--large-volume] [--shared-log] [--shared-work] [--pipelined] [--bundles]";

enum SeedSelection {
    One(u64),
    SeedRange(Range<u64>),
}

fn main() -> ExitCode {
    match parse_arguments(std::env::args().skip(1)) {
        Ok((SeedSelection::One(seed), options)) => run_one_seed(seed, &options),
        Ok((SeedSelection::SeedRange(seeds), options)) => run_seed_range(seeds, &options),
        Err(why) => {
            eprintln!("{why}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn parse_arguments(mut arguments: impl Iterator<Item = String>) -> Result<(SeedSelection, Options), String> {
    let (mut wanted, mut options) = (None, Options::default());
    while let Some(name) = arguments.next() {
        let switch = match name.as_str() {
            "--tails" => Some(&mut options.has_tail_segments),
            "--cold-pages" => Some(&mut options.has_cold_pages),
            "--long-outages" => Some(&mut options.has_long_outages),
            "--large-volume" => Some(&mut options.has_large_volume),
            "--discards" => Some(&mut options.has_page_discards),
            "--images" => Some(&mut options.has_compressed_images),
            "--shared-log" => Some(&mut options.nodes_share_one_log),
            "--pipelined" => Some(&mut options.pipelines_write_batches),
            "--bundles" => Some(&mut options.bundles_messages),
            "--shared-work" => Some(&mut options.offloads_page_work),
            _ => None,
        };
        if let Some(switch) = switch {
            *switch = true;
            continue;
        }
        let value = arguments.next().ok_or_else(|| format!("{name} needs a value"))?;
        let number = |text: &str| text.parse().map_err(|_| format!("{text:?} is no number"));
        match name.as_str() {
            "--seed" => wanted = Some(SeedSelection::One(number(&value)?)),
            "--seeds" => {
                let (first, end) = value.split_once("..").ok_or_else(|| format!("{value:?} is no range"))?;
                wanted = Some(SeedSelection::SeedRange(number(first)?..number(end)?));
            }
            "--copies" => {
                options.copies =
                    redoubt_protocol::CopyCount::new(number(&value)? as usize).ok_or("1, 3 or 6 copies")?;
            }
            "--without" => {
                for word in value.split(',') {
                    let found = Fault::ALL.iter().find(|fault| fault.word() == word);
                    options.disabled_faults.push(*found.ok_or_else(|| format!("{word:?} is no fault"))?);
                }
            }
            "--script" => {
                let found = Script::ALL.iter().find(|script| script.name() == value);
                options.script = Some(*found.ok_or_else(|| format!("{value:?} is no script"))?);
            }
            _ => return Err(format!("{name:?} is not known")),
        }
    }
    wanted.map(|wanted| (wanted, options)).ok_or_else(|| "a seed is needed".to_owned())
}

/// Runs one seed with a trace. If it fails, reports which faults are needed to reproduce the failure.
fn run_one_seed(seed: u64, options: &Options) -> ExitCode {
    let path = std::env::temp_dir().join(format!("redoubt-sim-{seed}.trace"));
    let trace = match Trace::to_file(&path) {
        Ok(trace) => trace,
        Err(error) => {
            eprintln!("{}: {error}", path.display());
            return ExitCode::FAILURE;
        }
    };
    let outcome = run(seed, options, trace);
    println!("\nseed {seed}: {}; {} events", outcome.plan, outcome.event_count);
    print_coverage(&outcome.coverage);
    println!("every event, a line each: {}", path.display());
    let Some(failure) = outcome.failure else {
        println!("seed {seed} found nothing");
        return ExitCode::SUCCESS;
    };
    println!("seed {seed} FAILED: {failure}");
    if options.script.is_some() {
        return ExitCode::FAILURE;
    }
    let without = find_unneeded_faults(seed, options);
    let words: Vec<&str> = without.iter().map(|fault| fault.word()).collect();
    let needed: Vec<String> =
        outcome.plan.enabled_faults().filter(|f| !without.contains(f)).map(|f| f.to_string()).collect();
    println!("it fails with {} alone: --without {}", needed.join(", "), words.join(","));
    ExitCode::FAILURE
}

/// Runs a range of seeds on all CPUs.
fn run_seed_range(seeds: Range<u64>, options: &Options) -> ExitCode {
    let (next, started) = (AtomicU64::new(seeds.start), Instant::now());
    let total = Mutex::new((EventCoverage::default(), 0_u64, Vec::new()));
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let outcome = run(seed, options, Trace::Off);
                    let mut total = total.lock().expect("nobody panics with it");
                    total.0.merge(&outcome.coverage);
                    total.1 += outcome.event_count;
                    if let Some(failure) = outcome.failure {
                        println!("seed {seed} FAILED: {failure}");
                        total.2.push(seed);
                    }
                }
            });
        }
    });
    let seconds = started.elapsed().as_secs_f64();
    let (coverage, events, mut failed) = total.into_inner().expect("nobody panicked with it");
    print_coverage(&coverage);
    let count = seeds.end.saturating_sub(seeds.start);
    println!(
        "{count} seeds, {events} events in {seconds:.1} s: {:.0} events a second",
        events as f64 / seconds
    );
    let absent: Vec<&str> =
        REQUIRED_EVENTS.iter().copied().filter(|what| coverage.event_count(what) == 0).collect();
    let is_drawn = options.disabled_faults.is_empty()
        && options.script.is_none()
        && !options.nodes_share_one_log
        && options.copies.count() == 6;
    if !absent.is_empty() && is_drawn && count >= 100 {
        println!("never happened: {}", absent.join("; "));
        return ExitCode::FAILURE;
    }
    failed.sort_unstable();
    if let Some(seed) = failed.first() {
        println!("{} seeds FAILED; replay with: make sim SEED={seed}", failed.len());
        return ExitCode::FAILURE;
    }
    println!("nothing was found");
    ExitCode::SUCCESS
}

fn print_coverage(coverage: &EventCoverage) {
    let happened = coverage.iter().filter(|(_, count)| *count > 0);
    happened.for_each(|(what, count)| println!("{count:>10}  {what}"));
}
