//! Runs schema changes and maintenance commands concurrently with other statements.
//!
//! A case pauses a statement at a named point, starts a command and a third session, and then resumes the statement.
//! Pausing uses only locks, so PostgreSQL can run the same script. Every case ends with a check of indexes and
//! constraints.

mod case;
mod commands;
mod player;
pub(super) mod probes;
mod schema;
mod script;
mod sessions;
mod statements;

use super::{Ageing, Generator, PlannerSwitches, Servers};
use crate::rng::SeededRng;
use crate::side_by_side::{Comparison, Tally, query_rows};
use player::Player;
use script::{Role, Step};

pub(super) use player::NEW_SCHEMA;

pub const GENERATOR: Generator = Generator { name: "migrations", cases: 40, run };

/// The number of random schema changes or maintenance steps applied to a table before every case, and after some cases.
const AGEING_STEPS: usize = 6;

/// Replays a script printed by a failed case. If it fails again, the returned tally contains the minimized script, with
/// waits and errors as comments.
pub fn replay(servers: &Servers, script: &str) -> Result<Tally, String> {
    let (mut player, mut steps) = (Player::new(servers)?, script::parse(script)?);
    // The script may use the role and the functions that ageing creates.
    Ageing::new(servers, 0, &[])?;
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
    let mut tally = Tally::default();
    tally.record(&trace.join("\n  "), verdict);
    Ok(tally)
}

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut Tally) -> Result<(), String> {
    let (mut player, mut dice) = (Player::new(servers)?, SeededRng::new(seed));
    let (mut switches, mut ageing) = (PlannerSwitches::new(servers, seed), Ageing::new(servers, seed, &[])?);
    ageing.both.execute("SET search_path = app, public")?;
    for number in 0..cases {
        let case = case::generate(&mut dice);
        let mut steps = with_ageing_steps(&mut ageing, case.table_steps, case.target, tally)?;
        steps.push(Step::new(
            Role::Worker,
            &format!("{}SET ROLE {}", switches.random_settings(), ageing.role()),
        ));
        steps.extend(case.other_steps);
        let verdict = player.run_case(&steps);
        let script = format!("-- case {number}, {:?}\n  {}", case.point, player.trace.join("\n  "));
        let verdict = verdict.map_err(|error| format!("{error}\n  {script}"))?;
        let are_alike = verdict == Comparison::Same && steps.iter().all(|step| step.alternative.is_none());
        tally.record(&script, verdict);
        if number % 4 == 3
            && are_alike
            && probes::tables(&mut ageing.both.postgres)?.contains(&format!("app.{}", case.target))
        {
            // Whether a case is compared to its end can depend on timing. Restore the RNG afterwards, so that later
            // cases do not.
            let before = ageing.dice.clone();
            tally.history.push(script);
            ageing.age(case.target, AGEING_STEPS, tally)?;
            ageing.unsubscribe(tally)?;
            tally.history.clear();
            ageing.dice = before;
        }
    }
    Ok(())
}

/// Appends random schema changes and maintenance for one table to the steps that create the tables. They become part of
/// the script, so they are replayed and minimized too.
fn with_ageing_steps(
    ageing: &mut Ageing,
    mut steps: Vec<Step>,
    table: &str,
    tally: &mut Tally,
) -> Result<Vec<Step>, String> {
    let tables = Vec::from_iter(steps.iter().map(|step| step.sql.as_str())).join("; ");
    query_rows(&mut ageing.both.postgres, &format!("{NEW_SCHEMA}; {tables}"))?;
    let past = ageing.dry_run(table, AGEING_STEPS, tally)?;
    steps.push(Step::new(Role::Setup, "COMMIT"));
    steps.extend(past.iter().map(|sql| Step::new(Role::Setup, &format!("{sql}; COMMIT"))));
    Ok(steps)
}
