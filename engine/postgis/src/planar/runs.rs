//! Finds the pairs of segments that may intersect. One R-tree search costs as much as a hundred bounding box
//! comparisons, so the tree indexes runs of consecutive segments rather than single segments.

use super::segments::{BBox, Segment, bbox_of, build_rtree};
use crate::calls::count_steps;
use geo::{Coord, Line, LineString, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;

use rstar::primitives::{GeomWithData, Rectangle};

const RUN_SEGMENTS: usize = 16;

/// Calls `visit`, with the earlier segment first, for each pair of segments whose bounding boxes intersect and of which
/// at least one satisfies `is_selected`. Pairs that share only a vertex may be skipped.
pub fn for_each_candidate_pair(
    paths: &[LineString],
    is_selected: impl Fn(Line) -> bool,
    mut visit: impl FnMut(Segment, Segment) -> PgResult<()>,
) -> PgResult<()> {
    let mut runs = Vec::new();
    for (path, LineString(all)) in paths.iter().enumerate() {
        for first in (0..all.len().saturating_sub(1)).step_by(RUN_SEGMENTS) {
            let vertices = &all[first..all.len().min(first + RUN_SEGMENTS + 1)];
            count_steps(RUN_SEGMENTS);
            let selected = mask(vertices, &is_selected);
            runs.extend(bbox_of(vertices).map(|bbox| SegmentRun { path, first, vertices, bbox, selected }));
        }
    }
    let wanted = runs.iter().enumerate().filter(|(_, run)| run.selected != 0);
    let tree = build_rtree(wanted.map(|(at, run)| GeomWithData::new(Rectangle::from(run.bbox), at)));
    for (own, run) in runs.iter().enumerate() {
        interrupts::check()?;
        for other in tree.locate_in_envelope_intersecting(run.bbox).map(|found| found.data) {
            if other > own || run.selected == 0 || (other == own && !run.is_monotone()) {
                runs[own.min(other)].pairs_with(&runs[own.max(other)], &mut visit)?;
            }
        }
    }
    Ok(())
}

struct SegmentRun<'a> {
    path: usize,
    first: usize,
    vertices: &'a [Coord],
    bbox: BBox,
    /// A bit mask of the run's segments that were selected by the `is_selected` argument of
    /// [`for_each_candidate_pair`].
    selected: u32,
}

impl SegmentRun<'_> {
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

    fn segments_in(&self, window: BBox) -> u32 {
        let diagonal = Line::new(window.lower(), window.upper());
        mask(self.vertices, |line| bboxes_intersect(line, diagonal))
    }

    fn pairs_with(
        &self,
        later: &SegmentRun<'_>,
        visit: &mut impl FnMut(Segment, Segment) -> PgResult<()>,
    ) -> PgResult<()> {
        count_steps(RUN_SEGMENTS);
        let near = later.segments_in(self.bbox);
        for at in set_bits(if near == 0 { 0 } else { self.segments_in(later.bbox) }) {
            let a = self.segment(at);
            let mut others = if self.selected >> at & 1 == 1 { near } else { near & later.selected };
            if std::ptr::eq(self, later) {
                others &= u32::MAX << (at + 1);
            }
            for b in set_bits(others).map(|at| later.segment(at)) {
                let goes_on = a.line.end == b.line.start && a.line.delta().dot_product(b.line.delta()) > 0.0;
                if !goes_on && bboxes_intersect(a.line, b.line) {
                    visit(a, b)?;
                }
            }
        }
        Ok(())
    }
}

fn bboxes_intersect(a: Line, b: Line) -> bool {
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

fn set_bits(mut mask: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = mask.trailing_zeros() as usize;
        mask &= mask.checked_sub(1)?;
        Some(lowest)
    })
}
