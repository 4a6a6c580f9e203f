//! Calls every function in `pg_proc`, with all extensions installed, on arguments that are long, deeply nested, made of
//! many parts or large counts. Each call must finish, fail or stop when cancelled. It must also stay within the memory
//! limit and leak nothing.
//!
//! `conformance/sweep` defines the arguments and generates the statements. `SWEEP_ONLY` is a regular expression that
//! selects functions by name.

mod reference;
pub mod test_server;

use redoubt_conformance::{Server, project_path, scratch_dir, unused_port};
use reference::ReferenceServer;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;
use test_server::{RunStats, SETTINGS, SweepServer};

/// The three sizes at which a function's argument is tested, as numbers of parts: small, medium (about 2 MB) and large.
const ARGUMENT_SIZES: [u32; 3] = [10_000, 100_000, 400_000];
/// The CPU times after which a statement is cancelled, each in a separate run. A function's later phase may ignore a
/// cancel even if its first phase does not.
const CANCEL_DELAYS: [Duration; 2] = [Duration::from_millis(150), Duration::from_millis(1200)];
/// A statement whose memory grows by at least this much with medium-sized arguments is also run with large ones. That
/// run fails the test if the statement allocates eight times the size of its arguments without checking the memory
/// limit.
const LARGE_RUN_THRESHOLD_KB: u64 = 14 << 10;

#[test]
fn every_function_handles_large_arguments() {
    call_all_functions(&std::env::var("SWEEP_ONLY").unwrap_or_default(), 1, Some(ReferenceServer::start()));
}

#[test]
fn a_sample_of_the_functions_handles_large_arguments() {
    call_all_functions("", 293, None);
}

/// Calls every `stride`th function whose name matches. If a reference PostgreSQL server is given, also lists the calls
/// that are slow in Redoubt but fast in PostgreSQL.
fn call_all_functions(pattern: &str, stride: u32, mut reference: Option<ReferenceServer>) {
    let dir = scratch_dir("sweep").join("data");
    let cases = prepare_function_call_statements(&dir, pattern, stride);
    assert!(!cases.is_empty(), "no function matches");
    let mut subject = SweepServer::start_with_memory_headroom(dir);
    let mut faults = BTreeSet::new();
    let count = cases.len();
    for (done, (function, statement)) in cases.into_iter().enumerate() {
        if done.is_multiple_of(500) {
            println!("{done} of {count} statements, at {function}");
        }
        if faults.contains(&function) {
            continue;
        }
        let outcome = match stride {
            1 => run_at_all_argument_sizes(&mut subject, &statement),
            // The additional runs would take minutes even for a sample of the functions.
            _ => run_once(&mut subject, &statement, ARGUMENT_SIZES[1], CANCEL_DELAYS[0]),
        };
        match outcome {
            Ok(run) if run.cpu_time >= CANCEL_DELAYS[1] => {
                let statement = statement_at_size(&statement, ARGUMENT_SIZES[1]);
                let time = reference.as_mut().and_then(|reference| reference.cpu_time(&statement, &subject));
                time.inspect(|time| {
                    println!("{function}: slow, and PostgreSQL takes {time:.0?}\n    {statement}")
                });
            }
            Ok(_) => {}
            Err(fault) => {
                println!("{function}: {fault}");
                faults.insert(function);
                subject = subject.restart();
            }
        }
    }
    assert!(faults.is_empty(), "{} functions fail: {faults:?}", faults.len());
}

/// Runs a statement at each argument size that applies to it. Returns the measurements of its longest run at the medium
/// size.
fn run_at_all_argument_sizes(subject: &mut SweepServer, statement: &str) -> Result<RunStats, String> {
    let mut run = |size, cancel_after| run_once(subject, statement, size, cancel_after);
    let mut longest = run(ARGUMENT_SIZES[1], CANCEL_DELAYS[0])?;
    if longest.is_cancelled && longest.cpu_time >= CANCEL_DELAYS[0] {
        longest = run(ARGUMENT_SIZES[1], CANCEL_DELAYS[1])?;
    }
    if statement.contains(":n)") {
        // With a smaller input, the function reaches the phases that the cancel or the memory limit cut off.
        if longest.is_cancelled || longest.is_out_of_memory {
            run(ARGUMENT_SIZES[0], CANCEL_DELAYS[0])?;
        }
        if longest.memory_growth_kb >= LARGE_RUN_THRESHOLD_KB {
            run(ARGUMENT_SIZES[2], CANCEL_DELAYS[1])?;
        }
    }
    Ok(longest)
}

fn run_once(
    subject: &mut SweepServer,
    statement: &str,
    size: u32,
    cancel_after: Duration,
) -> Result<RunStats, String> {
    let statement = statement_at_size(statement, size);
    subject.run(&statement, cancel_after).map_err(|fault| format!("{fault}\n    {statement}"))
}

fn statement_at_size(statement: &str, size: u32) -> String {
    statement.replace(":n)", &format!("{size})"))
}

/// Creates the test arguments, and returns pairs of a function name and a statement that calls the function with them.
fn prepare_function_call_statements(dir: &Path, pattern: &str, stride: u32) -> Vec<(String, String)> {
    let server = Server::start_with(dir, unused_port(), &SETTINGS);
    for script in ["objects.sql", "arguments.sql", "statements.sql"] {
        let text =
            fs::read_to_string(project_path("conformance/sweep").join(script)).expect("the script is there");
        server.try_psql(&text).unwrap_or_else(|error| panic!("{script}: {error}"));
    }
    assert_eq!(server.psql("TABLE sweep.types_without_arguments"), "", "add these types to arguments.sql");
    let cases = server.psql(&format!(
        "SELECT * FROM sweep.statements($pattern${pattern}$pattern$, {stride}, ARRAY{ARGUMENT_SIZES:?})"
    ));
    assert_eq!(server.stop(), Some(0));
    let split =
        |line: &str| line.split_once('|').map(|(function, statement)| (function.into(), statement.into()));
    cases.lines().map(|line| split(line).expect("a function and a statement")).collect()
}
