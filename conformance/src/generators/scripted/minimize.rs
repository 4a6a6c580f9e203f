//! Minimizes a failing script by removing the parts that the failure does not need: first steps, then statements within
//! routines.

use super::player::{Outcome, Player};
use super::script::Step;

/// The tokens after which a statement can begin in a routine's body.
const BEFORE_STATEMENTS: [&str; 6] = ["; ", "BEGIN ", "LOOP ", "THEN ", "ELSE ", "$$ "];
/// The opening and closing keywords of compound statements.
const COMPOUNDS: [(&str, &str); 3] = [("FOR ", "END LOOP; "), ("IF ", "END IF; "), ("BEGIN ", "END; ")];

/// Returns the outcome of the shortest script found that fails in the same way, or of the original script if it does
/// not fail.
pub(super) fn minimize(player: &mut Player, steps: &[Step]) -> Result<Outcome, String> {
    let best = player.play(steps)?;
    if best.failure.is_none() {
        return Ok(best);
    }
    let mut search = Minimizer { player, best };
    for length in [32, 16, 8, 4, 2, 1] {
        search.remove_steps(length)?;
    }
    for at in (0..search.best.played.len()).rev() {
        search.remove_statements(at)?;
    }
    search.remove_steps(1)?;
    Ok(search.best)
}

struct Minimizer<'a> {
    player: &'a mut Player,
    best: Outcome,
}

impl Minimizer<'_> {
    /// Runs the steps, and keeps them if they fail in the same way as the best script so far. Returns whether they did.
    fn attempt(&mut self, steps: &[Step]) -> Result<bool, String> {
        let outcome = self.player.play(steps)?;
        let kind = |outcome: &Outcome| outcome.failure.as_ref().map(|failure| failure.kind.clone());
        let fails_alike = kind(&outcome) == kind(&self.best);
        if fails_alike {
            self.best = outcome;
        }
        Ok(fails_alike)
    }

    /// Tries to remove each run of `length` consecutive steps.
    fn remove_steps(&mut self, length: usize) -> Result<(), String> {
        for start in (0..self.best.played.len()).step_by(length).rev() {
            let steps = &self.best.played;
            if start + length <= steps.len() {
                let fewer = [&steps[..start], &steps[start + length..]].concat();
                self.attempt(&fewer)?;
            }
        }
        Ok(())
    }

    /// Tries to remove each statement from one step, outer statements first.
    fn remove_statements(&mut self, at: usize) -> Result<(), String> {
        let mut start = 0;
        while let Some(step) = self.best.played.get(at).filter(|step| start < step.text.len()) {
            if let Some(length) = statement_at(&step.text, start) {
                let mut steps = self.best.played.clone();
                steps[at] =
                    Step::new(step.session, &[&step.text[..start], &step.text[start + length..]].concat())?;
                if self.attempt(&steps)? {
                    continue;
                }
            }
            start += 1;
        }
        Ok(())
    }
}

/// Returns the length of the statement that begins at byte `start`, if one begins there and ends with a semicolon.
fn statement_at(text: &str, start: usize) -> Option<usize> {
    let (before, rest) = text.split_at_checked(start)?;
    if !BEFORE_STATEMENTS.iter().any(|word| before.ends_with(word)) || rest.starts_with("END") {
        return None;
    }
    let Some((_, end)) = COMPOUNDS.iter().find(|(first, _)| rest.starts_with(first)) else {
        return rest.find("; ").map(|at| at + "; ".len());
    };
    // The statement ends at the first point where its opening and closing keywords are balanced.
    let opener = if *end == "END LOOP; " { " LOOP " } else { &rest[..=rest.find(' ')?] };
    let mut ends = rest.match_indices(end).map(|(at, _)| at + end.len());
    ends.find(|length| rest[..*length].matches(opener).count() == rest[..*length].matches(end).count())
}
