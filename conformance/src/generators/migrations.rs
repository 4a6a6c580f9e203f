//! Runs schema changes and maintenance commands concurrently with other statements.
//!
//! A case pauses an application statement at a named point. It then starts a DDL or maintenance command in a second
//! session and other work in a third, and finally resumes the statement. Pausing uses only locks, so PostgreSQL can run
//! the same script. Every case ends with a check of indexes and constraints.

mod case;
mod commands;
mod player;
pub(super) mod probes;
mod schema;
mod script;
mod sessions;
mod statements;

use super::{Generator, PlannerSwitches, Servers, TableAger};
use crate::rng::SeededRng;
use crate::side_by_side::{Comparison, ComparisonTally, query_rows};
use player::CaseRunner;
use script::{SessionRole, Step};

pub(super) use player::RECREATE_SCHEMA_SQL;

pub const GENERATOR: Generator = Generator { name: "migrations", default_cases: 40, ages_tables: true, run };

/// The number of random schema changes or maintenance steps applied to a table before every case, and after some cases.
const AGEING_STEP_COUNT: usize = 6;

/// Replays a script printed by a failed case. If it fails again, the returned tally contains the minimized script, with
/// waits and errors as comments.
pub fn replay(servers: &Servers, script: &str) -> Result<ComparisonTally, String> {
    let (mut player, mut steps) = (CaseRunner::new(servers)?, script::parse(script)?);
    // The script may use the role and the functions that ageing creates.
    TableAger::new(servers, 0, &[])?;
    let mut verdict = player.run_case(&steps)?;
    let mut trace = player.trace.clone();
    for at in (0..steps.len()).rev() {
        let Comparison::Different(what) = &verdict else { break };
        let fewer = [&steps[..at], &steps[at + 1..]].concat();
        let outcome = player.run_case(&fewer)?;
        // A report begins with the statement that shows the failure.
        let subject = |report: &str| report.split(": ").take(2).collect::<String>();
        if matches!(&outcome, Comparison::Different(other) if subject(other) == subject(what)) {
            (steps, verdict, trace) = (fewer, outcome, player.trace.clone());
        }
    }
    let mut tally = ComparisonTally::default();
    tally.record(&trace.join("\n  "), verdict);
    Ok(tally)
}

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let (mut player, mut dice) = (CaseRunner::new(servers)?, SeededRng::new(seed));
    let (mut switches, mut ageing) =
        (PlannerSwitches::new(servers, seed), TableAger::new(servers, seed, &[])?);
    ageing.sessions.execute("SET search_path = app, public")?;
    for number in 0..cases {
        let case = case::generate_case(&mut dice);
        let mut steps = with_ageing_steps(&mut ageing, case.table_steps, case.command_table, tally)?;
        steps.push(Step::new(
            SessionRole::Application,
            &format!("{}SET ROLE {}", switches.random_settings(), ageing.random_role()),
        ));
        steps.extend(case.other_steps);
        let verdict = player.run_case(&steps);
        let script = format!("-- case {number}, {:?}\n  {}", case.pause_point, player.trace.join("\n  "));
        let verdict = verdict.map_err(|error| format!("{error}\n  {script}"))?;
        let are_alike =
            verdict == Comparison::Same && steps.iter().all(|step| step.alternative_sql.is_none());
        tally.record(&script, verdict);
        if are_alike {
            super::dumps::check_dump(servers, &script, tally)?;
        }
        if number % 4 == 3
            && are_alike
            && probes::list_tables(&mut ageing.sessions.postgres)?
                .contains(&format!("app.{}", case.command_table))
        {
            // Whether a case is compared to its end can depend on timing. Restore the RNG afterwards, so that later
            // cases do not.
            let before = ageing.rng.clone();
            tally.schema_change_history.push(script);
            ageing.age_table(case.command_table, AGEING_STEP_COUNT, tally)?;
            ageing.unsubscribe(tally)?;
            tally.schema_change_history.clear();
            ageing.rng = before;
        }
    }
    Ok(())
}

/// Appends random schema changes and maintenance for one table to the steps that create the tables. They become part of
/// the script, so they are replayed and minimized too.
fn with_ageing_steps(
    ageing: &mut TableAger,
    mut steps: Vec<Step>,
    table: &str,
    tally: &mut ComparisonTally,
) -> Result<Vec<Step>, String> {
    let tables = Vec::from_iter(steps.iter().map(|step| step.sql.as_str())).join("; ");
    query_rows(&mut ageing.sessions.postgres, &format!("{RECREATE_SCHEMA_SQL}; {tables}"))?;
    let past = ageing.alter_randomly_in_postgres_only(table, AGEING_STEP_COUNT, tally)?;
    steps.push(Step::new(SessionRole::Setup, "COMMIT"));
    steps.extend(past.iter().map(|sql| Step::new(SessionRole::Setup, &format!("{sql}; COMMIT"))));
    Ok(steps)
}
