//! Schema changes and maintenance beside running work.
//!
//! A case stops a statement at a named point, starts a command and a third session, and lets the statement go on. It
//! stops by locks alone, so PostgreSQL can play the same script. Every case ends with a check of indexes and constraints.

mod case;
mod commands;
mod player;
mod probes;
mod schema;
mod script;
mod sessions;
mod statements;

use super::{Generator, Servers, Switches};
use crate::dice::Dice;
use crate::side_by_side::{Answers, Tally};
use player::Player;

pub const GENERATOR: Generator = Generator { name: "migrations", cases: 40, run };

/// Plays a script that a failed case has printed. If it fails again, the tally has it without the steps that the failure
/// does not need, and with waits and errors as comments.
pub fn replay(servers: &Servers, script: &str) -> Result<Tally, String> {
    let (mut player, mut steps) = (Player::new(servers)?, script::parse(script)?);
    let mut verdict = player.judge(&steps)?;
    let mut trace = player.trace.clone();
    for at in (0..steps.len()).rev() {
        let Answers::Different(what) = &verdict else { break };
        let fewer = [&steps[..at], &steps[at + 1..]].concat();
        let outcome = player.judge(&fewer)?;
        // A report begins with the statement that shows the failure.
        let subject = |report: &str| report.split(": ").take(2).collect::<String>();
        if matches!(&outcome, Answers::Different(other) if subject(other) == subject(what)) {
            (steps, verdict, trace) = (fewer, outcome, player.trace.clone());
        }
    }
    let mut tally = Tally::default();
    tally.record(&trace.join("\n  "), verdict);
    Ok(tally)
}

fn run(servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String> {
    let (mut player, mut dice, mut tally) = (Player::new(servers)?, Dice::new(seed), Tally::default());
    let mut switches = Switches::new(servers, seed);
    for number in 0..cases {
        let (point, mut steps) = case::draw(&mut dice);
        let settings = switches.draw();
        if !settings.is_empty() {
            steps.insert(0, script::Step::new(script::Role::Worker, &settings));
        }
        let verdict = player.judge(&steps);
        let script = format!("-- case {number}, {point:?}\n  {}", player.trace.join("\n  "));
        tally.record(&script, verdict.map_err(|error| format!("{error}\n  {script}"))?);
    }
    Ok(tally)
}
