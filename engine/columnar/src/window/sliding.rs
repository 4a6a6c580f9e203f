//! Sliding-window aggregation without an inverse function. It uses two stacks, so that each row takes part in only two
//! combine operations.

use super::frame::FrameRanges;
use redoubt_error::PgResult;
use std::ops::Range;

/// Calls `emit` with the aggregate state of each frame's rows. `combine` merges the state of later rows into that of
/// earlier rows.
pub(super) fn aggregate_sliding_frames<S: Clone + Default>(
    frames: impl Iterator<Item = FrameRanges>,
    row_state: impl Fn(usize) -> PgResult<S>,
    combine: impl Fn(&mut S, &S) -> PgResult<()>,
    mut emit: impl FnMut(&S) -> PgResult<()>,
) -> PgResult<()> {
    let mut stacks: [TwoStackQueue<S>; 3] = Default::default();
    for runs in frames {
        let mut all = None;
        for (stacks, run) in stacks.iter_mut().zip(runs).filter(|(_, run)| !run.is_empty()) {
            let state = stacks.aggregate_range(run, &row_state, &combine)?;
            match &mut all {
                None => all = Some(state),
                Some(earlier) => combine(earlier, &state)?,
            }
        }
        emit(&all.unwrap_or_default())?;
    }
    Ok(())
}

/// The two stacks of partial aggregates for a sliding range of rows. `front[n]` combines the n + 1 rows before
/// `middle`, and `back` combines the rows from `middle` to `end`.
#[derive(Default)]
struct TwoStackQueue<S> {
    front: Vec<S>,
    back: S,
    middle: usize,
    end: usize,
}

impl<S: Clone + Default> TwoStackQueue<S> {
    fn aggregate_range(
        &mut self,
        run: Range<usize>,
        row_state: impl Fn(usize) -> PgResult<S>,
        combine: impl Fn(&mut S, &S) -> PgResult<()>,
    ) -> PgResult<S> {
        if run.start >= self.end {
            (self.back, self.middle, self.end) = (S::default(), run.start, run.start);
        }
        for row in self.end..run.end {
            combine(&mut self.back, &row_state(row)?)?;
        }
        self.end = run.end;
        if run.start > self.middle {
            self.front.clear();
            for row in run.clone().rev() {
                let mut state = row_state(row)?;
                self.front.last().map_or(Ok(()), |later| combine(&mut state, later))?;
                self.front.push(state);
            }
            (self.back, self.middle) = (S::default(), self.end);
        }
        if run.start == self.middle {
            return Ok(self.back.clone());
        }
        let mut state = self.front[self.middle - run.start - 1].clone();
        combine(&mut state, &self.back).map(|()| state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sliding_frames_aggregate_their_rows_in_order() {
        for (before, after) in (-3..=3).flat_map(|before| (-3..=3).map(move |after| (before, after))) {
            let edge = |row: i32| row.clamp(0, 12) as usize;
            let frames = (0..12).map(|row| edge(row - before)..edge(row + after + 1).max(edge(row - before)));
            let mut got = Vec::new();
            let join = |rows: &mut Vec<usize>, later: &Vec<usize>| {
                rows.extend(later);
                Ok(())
            };
            let keep = |rows: &Vec<usize>| {
                got.push(rows.clone());
                Ok(())
            };
            aggregate_sliding_frames(
                frames.clone().map(|run| [run, 0..0, 0..0]),
                |row| Ok(vec![row]),
                join,
                keep,
            )
            .expect("nothing fails");
            assert_eq!(got, frames.map(Vec::from_iter).collect::<Vec<_>>(), "{before} {after}");
        }
    }
}
