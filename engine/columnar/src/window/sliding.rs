//! An aggregate over a frame that moves forward, without an inverse: two stacks, so that each row is combined twice.

use redoubt_error::PgResult;
use std::ops::Range;

/// Calls `emit` with the combination of each frame's rows. `combine` adds later rows to earlier ones.
pub(super) fn slide<S: Clone + Default>(
    frames: impl Iterator<Item = Range<usize>>,
    of_row: impl Fn(usize) -> PgResult<S>,
    combine: impl Fn(&mut S, &S) -> PgResult<()>,
    mut emit: impl FnMut(&S) -> PgResult<()>,
) -> PgResult<()> {
    // `front[n]` has the n + 1 rows before `middle`, `back` those from there up to `end`.
    let (mut front, mut back, mut middle, mut end) = (Vec::<S>::new(), S::default(), 0, 0);
    for frame in frames {
        if frame.start >= end {
            (back, middle, end) = (S::default(), frame.start, frame.start);
        }
        for row in end..frame.end {
            combine(&mut back, &of_row(row)?)?;
        }
        end = frame.end;
        if frame.start > middle {
            front.clear();
            for row in frame.clone().rev() {
                let mut state = of_row(row)?;
                front.last().map_or(Ok(()), |later| combine(&mut state, later))?;
                front.push(state);
            }
            (back, middle) = (S::default(), end);
        }
        if frame.start == middle {
            emit(&back)?;
        } else {
            let mut state = front[middle - frame.start - 1].clone();
            combine(&mut state, &back)?;
            emit(&state)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_frame_has_its_rows_in_order() {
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
            slide(frames.clone(), |row| Ok(vec![row]), join, keep).expect("nothing fails");
            assert_eq!(got, frames.map(Vec::from_iter).collect::<Vec<_>>(), "{before} {after}");
        }
    }
}
