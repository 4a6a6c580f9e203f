//! Removes from a failing script what its failure does not need: first steps, then statements within routines.

use super::player::{Outcome, Player};
use super::script::Step;

/// A statement of a routine's body begins after one of these.
const BEFORE_STATEMENTS: [&str; 6] = ["; ", "BEGIN ", "LOOP ", "THEN ", "ELSE ", "$$ "];
/// Each begins a compound statement, with what ends it.
const COMPOUNDS: [(&str, &str); 3] = [("FOR ", "END LOOP; "), ("IF ", "END IF; "), ("BEGIN ", "END; ")];

/// The outcome of the shortest script found that fails in the same way, or of the script itself if it does not fail.
pub(super) fn shorten(player: &mut Player, steps: &[Step]) -> Result<Outcome, String> {
    let best = player.play(steps)?;
    if best.failure.is_none() {
        return Ok(best);
    }
    let mut search = Search { player, best };
    for length in [32, 16, 8, 4, 2, 1] {
        search.remove_steps(length)?;
    }
    for at in (0..search.best.played.len()).rev() {
        search.remove_statements(at)?;
    }
    search.remove_steps(1)?;
    Ok(search.best)
}

struct Search<'a> {
    player: &'a mut Player,
    best: Outcome,
}

impl Search<'_> {
    /// Keeps the steps if they fail as the best ones do, and says whether they did.
    fn attempt(&mut self, steps: &[Step]) -> Result<bool, String> {
        let outcome = self.player.play(steps)?;
        let kind = |outcome: &Outcome| outcome.failure.as_ref().map(|failure| failure.kind.clone());
        let fails_alike = kind(&outcome) == kind(&self.best);
        if fails_alike {
            self.best = outcome;
        }
        Ok(fails_alike)
    }

    /// Tries the script without each run of so many steps.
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

    /// Tries one step without each of its statements, outer ones first.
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

/// The length of the statement that begins at this byte, if one does and a semicolon ends it.
fn statement_at(text: &str, start: usize) -> Option<usize> {
    let (before, rest) = text.split_at_checked(start)?;
    if !BEFORE_STATEMENTS.iter().any(|word| before.ends_with(word)) || rest.starts_with("END") {
        return None;
    }
    let Some((_, end)) = COMPOUNDS.iter().find(|(first, _)| rest.starts_with(first)) else {
        return rest.find("; ").map(|at| at + "; ".len());
    };
    // The statement ends where it has closed all that it has opened.
    let opener = if *end == "END LOOP; " { " LOOP " } else { &rest[..=rest.find(' ')?] };
    let mut ends = rest.match_indices(end).map(|(at, _)| at + end.len());
    ends.find(|length| rest[..*length].matches(opener).count() == rest[..*length].matches(end).count())
}
