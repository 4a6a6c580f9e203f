//! Finds the pairs of segments that may intersect. One R-tree search costs as much as a hundred bounding box
//! comparisons, so the tree indexes runs of consecutive segments rather than single segments.

use super::segments::{Segment, Window, tree_of, window_of};
use crate::calls::progress;
use geo::{Coord, Line, LineString, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;

use rstar::primitives::{GeomWithData, Rectangle};

const RUN_SEGMENTS: usize = 16;

/// Calls `visit`, with the earlier segment first, for each pair of segments whose bounding boxes intersect and of which
/// at least one satisfies `is_selected`. Pairs that share only a vertex may be skipped.
pub fn close_pairs(
    paths: &[LineString],
    is_wanted: impl Fn(Line) -> bool,
    mut visit: impl FnMut(Segment, Segment) -> PgResult<()>,
) -> PgResult<()> {
    let mut runs = Vec::new();
    for (path, LineString(all)) in paths.iter().enumerate() {
        for first in (0..all.len().saturating_sub(1)).step_by(RUN_SEGMENTS) {
            let vertices = &all[first..all.len().min(first + RUN_SEGMENTS + 1)];
            progress(RUN_SEGMENTS);
            let wanted = mask(vertices, &is_wanted);
            runs.extend(window_of(vertices).map(|window| Run { path, first, vertices, window, wanted }));
        }
    }
    let wanted = runs.iter().enumerate().filter(|(_, run)| run.wanted != 0);
    let tree = tree_of(wanted.map(|(at, run)| GeomWithData::new(Rectangle::from(run.window), at)));
    for (own, run) in runs.iter().enumerate() {
        interrupts::check()?;
        for other in tree.locate_in_envelope_intersecting(run.window).map(|found| found.data) {
            if other > own || run.wanted == 0 || (other == own && !run.is_monotone()) {
                runs[own.min(other)].pairs_with(&runs[own.max(other)], &mut visit)?;
            }
        }
    }
    Ok(())
}

struct Run<'a> {
    path: usize,
    first: usize,
    vertices: &'a [Coord],
    window: Window,
    /// A bit mask of the segments that satisfy `is_selected`.
    wanted: u32,
}

impl Run<'_> {
    fn segment(&self, at: usize) -> Segment {
        let line = Line { start: self.vertices[at], end: self.vertices[at + 1] };
        Segment { line, path: self.path, index: self.first + at }
    }

    /// Whether the run is strictly monotone along one axis, in which case it cannot intersect itself.
    fn is_monotone(&self) -> bool {
        let all = self.vertices;
        all.is_sorted_by(|a, b| a.x < b.x)
            || all.is_sorted_by(|a, b| a.x > b.x)
            || all.is_sorted_by(|a, b| a.y < b.y)
            || all.is_sorted_by(|a, b| a.y > b.y)
    }

    fn segments_in(&self, window: Window) -> u32 {
        let diagonal = Line::new(window.lower(), window.upper());
        mask(self.vertices, |line| boxes_meet(line, diagonal))
    }

    fn pairs_with(
        &self,
        later: &Run<'_>,
        visit: &mut impl FnMut(Segment, Segment) -> PgResult<()>,
    ) -> PgResult<()> {
        progress(RUN_SEGMENTS);
        let near = later.segments_in(self.window);
        for at in bits(if near == 0 { 0 } else { self.segments_in(later.window) }) {
            let a = self.segment(at);
            let mut others = if self.wanted >> at & 1 == 1 { near } else { near & later.wanted };
            if std::ptr::eq(self, later) {
                others &= u32::MAX << (at + 1);
            }
            for b in bits(others).map(|at| later.segment(at)) {
                let goes_on = a.line.end == b.line.start && a.line.delta().dot_product(b.line.delta()) > 0.0;
                if !goes_on && boxes_meet(a.line, b.line) {
                    visit(a, b)?;
                }
            }
        }
        Ok(())
    }
}

fn boxes_meet(a: Line, b: Line) -> bool {
    let sorted = |p: f64, q: f64| if p < q { (p, q) } else { (q, p) };
    let meet = |a: (f64, f64), b: (f64, f64)| a.0 <= b.1 && b.0 <= a.1;
    meet(sorted(a.start.x, a.end.x), sorted(b.start.x, b.end.x))
        && meet(sorted(a.start.y, a.end.y), sorted(b.start.y, b.end.y))
}

fn mask(vertices: &[Coord], test: impl Fn(Line) -> bool) -> u32 {
    vertices
        .windows(2)
        .rfold(0, |mask, ends| mask << 1 | u32::from(test(Line { start: ends[0], end: ends[1] })))
}

fn bits(mut mask: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = mask.trailing_zeros() as usize;
        mask &= mask.checked_sub(1)?;
        Some(lowest)
    })
}
