//! Minimizes a failing script by removing the parts that the failure does not need: first steps, then statements within
//! routines.

use super::player::{ScriptOutcome, ScriptRunner};
use super::script::Step;

/// The tokens after which a statement can begin in a routine's body.
const TOKENS_BEFORE_STATEMENT: [&str; 6] = ["; ", "BEGIN ", "LOOP ", "THEN ", "ELSE ", "$$ "];
/// The opening and closing keywords of compound statements.
const COMPOUND_KEYWORDS: [(&str, &str); 3] =
    [("FOR ", "END LOOP; "), ("IF ", "END IF; "), ("BEGIN ", "END; ")];

/// Returns the outcome of the shortest script found that fails in the same way, or of the original script if it does
/// not fail.
pub(super) fn minimize(runner: &mut ScriptRunner, steps: &[Step]) -> Result<ScriptOutcome, String> {
    let shortest_failure = runner.run_script(steps)?;
    if shortest_failure.failure.is_none() {
        return Ok(shortest_failure);
    }
    let mut search = Minimizer { runner, shortest_failure };
    for length in [32, 16, 8, 4, 2, 1] {
        search.remove_steps(length)?;
    }
    for at in (0..search.shortest_failure.executed_steps.len()).rev() {
        search.remove_statements(at)?;
    }
    search.remove_steps(1)?;
    Ok(search.shortest_failure)
}

struct Minimizer<'a> {
    runner: &'a mut ScriptRunner,
    shortest_failure: ScriptOutcome,
}

impl Minimizer<'_> {
    /// Runs the steps, and keeps them if they fail in the same way as the best script so far. Returns whether they did.
    fn try_steps(&mut self, steps: &[Step]) -> Result<bool, String> {
        let outcome = self.runner.run_script(steps)?;
        let kind =
            |outcome: &ScriptOutcome| outcome.failure.as_ref().map(|failure| failure.failure_class.clone());
        let fails_alike = kind(&outcome) == kind(&self.shortest_failure);
        if fails_alike {
            self.shortest_failure = outcome;
        }
        Ok(fails_alike)
    }

    /// Tries to remove each run of `length` consecutive steps.
    fn remove_steps(&mut self, length: usize) -> Result<(), String> {
        for start in (0..self.shortest_failure.executed_steps.len()).step_by(length).rev() {
            let steps = &self.shortest_failure.executed_steps;
            if start + length <= steps.len() {
                let fewer = [&steps[..start], &steps[start + length..]].concat();
                self.try_steps(&fewer)?;
            }
        }
        Ok(())
    }

    /// Tries to remove each statement from one step, outer statements first.
    fn remove_statements(&mut self, at: usize) -> Result<(), String> {
        let mut start = 0;
        while let Some(step) =
            self.shortest_failure.executed_steps.get(at).filter(|step| start < step.text.len())
        {
            if let Some(length) = statement_len_at(&step.text, start) {
                let mut steps = self.shortest_failure.executed_steps.clone();
                steps[at] =
                    Step::new(step.session, &[&step.text[..start], &step.text[start + length..]].concat())?;
                if self.try_steps(&steps)? {
                    continue;
                }
            }
            start += 1;
        }
        Ok(())
    }
}

/// Returns the length of the statement that begins at byte `start`, if one begins there and ends with a semicolon.
fn statement_len_at(text: &str, start: usize) -> Option<usize> {
    let (before, rest) = text.split_at_checked(start)?;
    if !TOKENS_BEFORE_STATEMENT.iter().any(|word| before.ends_with(word)) || rest.starts_with("END") {
        return None;
    }
    let Some((_, end)) = COMPOUND_KEYWORDS.iter().find(|(first, _)| rest.starts_with(first)) else {
        return rest.find("; ").map(|at| at + "; ".len());
    };
    // The statement ends at the first point where its opening and closing keywords are balanced.
    let opener = if *end == "END LOOP; " { " LOOP " } else { &rest[..=rest.find(' ')?] };
    let mut ends = rest.match_indices(end).map(|(at, _)| at + end.len());
    ends.find(|length| rest[..*length].matches(opener).count() == rest[..*length].matches(end).count())
}
