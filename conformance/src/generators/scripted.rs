//! Generators whose cases are scripts for one or more sessions, generated from the grammars in `conformance/grammars`.
//!
//! Both servers run each step of a script. They must return the same results, block the same sessions, and end with the
//! same table contents. The README in that directory describes the notation of grammars and scripts.

mod grammar;
mod minimize;
mod player;
mod responses;
mod script;
mod server;

use super::migrations::{RECREATE_SCHEMA_SQL, probes};
use super::{Generator, PlannerSwitches, Servers, TableAger};
use crate::rng::SeededRng;
use crate::side_by_side::{ComparisonTally, query_rows};
use grammar::Grammar;
use player::ScriptRunner;
use script::{Action, SCHEMA_SESSION, Step};

pub const PROTOCOL_GENERATOR: Generator = Generator {
    name: "protocol",
    default_cases: 100,
    ages_tables: true,
    run: |servers, seed, default_cases, tally| run("protocol", servers, seed, default_cases, tally),
};

pub const ROUTINES_GENERATOR: Generator = Generator {
    name: "routines",
    default_cases: 100,
    ages_tables: true,
    run: |servers, seed, cases, tally| run("routines", servers, seed, cases, tally),
};

pub const ROW_LOCKS_GENERATOR: Generator = Generator {
    name: "row_locks",
    default_cases: 100,
    ages_tables: true,
    run: |servers, seed, cases, tally| run("row_locks", servers, seed, cases, tally),
};

/// Once in this many test cases, a table gets random schema changes and maintenance. `ctl check` runs after such a
/// case.
const CASES_PER_SCHEMA_CHANGE: usize = 10;
const AGEING_STEP_COUNT: usize = 6;
/// The prefix of the first line of a printed case.
const CASE_HEADING: &str = "-- case";

/// Whether the text is a script printed by one of these generators.
pub(super) fn is_script(text: &str) -> bool {
    script::parse(text).is_ok()
}

/// Replays the cases in a text. The returned tally contains the minimized scripts of those that still fail.
pub(super) fn replay(servers: &Servers, text: &str) -> Result<ComparisonTally, String> {
    let (mut player, mut tally) = (ScriptRunner::new(servers)?, ComparisonTally::default());
    // A script may use the role and the functions that ageing creates.
    TableAger::new(servers, 0, &[])?;
    let lines = Vec::from_iter(text.lines().map(str::trim));
    for case in lines.split(|line| line.starts_with(CASE_HEADING)) {
        let steps = script::parse(&case.join("\n"))?;
        if !steps.is_empty() {
            let outcome = minimize::minimize(&mut player, &steps)?;
            tally.record(&format!("{CASE_HEADING}\n  {}", outcome.script()), outcome.verdict());
        }
    }
    Ok(tally)
}

fn run(
    name: &str,
    servers: &Servers,
    seed: u64,
    cases: usize,
    tally: &mut ComparisonTally,
) -> Result<(), String> {
    let (grammar, mut player) = (Grammar::read(name)?, ScriptRunner::new(servers)?);
    let (mut switches, mut ageing) =
        (PlannerSwitches::new(servers, seed), TableAger::new(servers, seed, &[])?);
    ageing.sessions.execute("SET search_path = app, public")?;
    let (mut dice, version) = (SeededRng::new(seed), servers.suite.major_version.to_string());
    for number in 0..cases {
        let lines = grammar
            .generate(&mut dice, &[("version", &version), ("switches", &switches.random_settings())])?;
        let is_aged = number % CASES_PER_SCHEMA_CHANGE == 0;
        let steps = expand_ageing_steps(script::parse(&lines)?, is_aged.then_some(&mut ageing), tally)?;
        let outcome =
            player.run_script(&steps).map_err(|error| format!("case {number}: {error}\n{lines}"))?;
        let script = format!("{CASE_HEADING} {number}\n  {}", outcome.script());
        tally.record(&script, outcome.verdict());
        if is_aged && outcome.failure.is_none() {
            let tables = probes::list_tables(&mut ageing.sessions.redoubt)?;
            servers.check_and_record_corruption(
                tally,
                &script,
                &Vec::from_iter(tables.iter().map(String::as_str)),
            );
        }
        for event in outcome.events {
            *tally.event_counts.entry(event).or_default() += 1;
        }
    }
    Ok(())
}

/// Replaces each `\age` step with random schema changes and maintenance that PostgreSQL accepts for its table. If
/// `ageing` is `None`, the step is removed.
fn expand_ageing_steps(
    drawn: Vec<Step>,
    mut ageing: Option<&mut TableAger>,
    tally: &mut ComparisonTally,
) -> Result<Vec<Step>, String> {
    let mut steps: Vec<Step> = Vec::new();
    for step in drawn {
        match (&step.action, &mut ageing) {
            (Action::RandomlyAlterTable(table), Some(ageing)) => {
                let so_far = String::from_iter(steps.iter().map(|step| format!("; {}", step.text)));
                query_rows(&mut ageing.sessions.postgres, &format!("{RECREATE_SCHEMA_SQL}{so_far}"))?;
                for sql in ageing.alter_randomly_in_postgres_only(table, AGEING_STEP_COUNT, tally)? {
                    steps.push(Step::new(SCHEMA_SESSION, &sql)?);
                }
            }
            (Action::RandomlyAlterTable(_), None) => {}
            _ => steps.push(step),
        }
    }
    Ok(steps)
}
