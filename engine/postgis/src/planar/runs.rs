//! Finds the pairs of segments that may intersect. One R-tree search costs as much as a hundred bounding box
//! comparisons, so the tree indexes runs of consecutive segments rather than single segments.

use super::segments::{BBox, Segment, bbox_of_coords, build_rtree};
use crate::calls::count_steps_and_check_interrupts;
use geo::{Coord, Line, LineString, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;

use rstar::primitives::{GeomWithData, Rectangle};

const SEGMENTS_PER_RUN: usize = 16;

/// Calls `visit` for each pair of segments whose bounding boxes intersect, passing the earlier segment first. A pair is
/// visited only if at least one of its segments satisfies `is_selected`. Pairs that share only a vertex may be skipped.
pub fn for_each_candidate_pair(
    paths: &[LineString],
    is_selected: impl Fn(Line) -> bool,
    mut visit: impl FnMut(Segment, Segment) -> PgResult<()>,
) -> PgResult<()> {
    let mut runs = Vec::new();
    for (path_index, LineString(all)) in paths.iter().enumerate() {
        for first_segment_index in (0..all.len().saturating_sub(1)).step_by(SEGMENTS_PER_RUN) {
            let vertices =
                &all[first_segment_index..all.len().min(first_segment_index + SEGMENTS_PER_RUN + 1)];
            count_steps_and_check_interrupts(SEGMENTS_PER_RUN);
            let selected_mask = matching_segments_mask(vertices, &is_selected);
            runs.extend(bbox_of_coords(vertices).map(|bbox| SegmentRun {
                path_index,
                first_segment_index,
                vertices,
                bbox,
                selected_segments_mask: selected_mask,
            }));
        }
    }
    let wanted = runs.iter().enumerate().filter(|(_, run)| run.selected_segments_mask != 0);
    let tree = build_rtree(wanted.map(|(at, run)| GeomWithData::new(Rectangle::from(run.bbox), at)));
    for (own, run) in runs.iter().enumerate() {
        interrupts::check()?;
        for other in tree.locate_in_envelope_intersecting(run.bbox).map(|found| found.data) {
            if other > own || run.selected_segments_mask == 0 || (other == own && !run.is_monotone()) {
                runs[own.min(other)].visit_candidate_pairs(&runs[own.max(other)], &mut visit)?;
            }
        }
    }
    Ok(())
}

struct SegmentRun<'a> {
    path_index: usize,
    first_segment_index: usize,
    vertices: &'a [Coord],
    bbox: BBox,
    /// A bit mask of the run's segments that were selected by the `is_selected` argument of
    /// [`for_each_candidate_pair`].
    selected_segments_mask: u32,
}

impl SegmentRun<'_> {
    fn segment(&self, at: usize) -> Segment {
        let line = Line { start: self.vertices[at], end: self.vertices[at + 1] };
        Segment { line, path_index: self.path_index, index_in_path: self.first_segment_index + at }
    }

    /// Whether the run of segments is strictly monotone along one axis, in which case it cannot intersect itself.
    fn is_monotone(&self) -> bool {
        let all = self.vertices;
        all.is_sorted_by(|a, b| a.x < b.x)
            || all.is_sorted_by(|a, b| a.x > b.x)
            || all.is_sorted_by(|a, b| a.y < b.y)
            || all.is_sorted_by(|a, b| a.y > b.y)
    }

    fn segment_mask_in_window(&self, window: BBox) -> u32 {
        let diagonal = Line::new(window.lower(), window.upper());
        matching_segments_mask(self.vertices, |line| bboxes_intersect(line, diagonal))
    }

    fn visit_candidate_pairs(
        &self,
        later: &SegmentRun<'_>,
        visit: &mut impl FnMut(Segment, Segment) -> PgResult<()>,
    ) -> PgResult<()> {
        count_steps_and_check_interrupts(SEGMENTS_PER_RUN);
        let near = later.segment_mask_in_window(self.bbox);
        for at in set_bit_indexes(if near == 0 { 0 } else { self.segment_mask_in_window(later.bbox) }) {
            let a = self.segment(at);
            let mut others = if self.selected_segments_mask >> at & 1 == 1 {
                near
            } else {
                near & later.selected_segments_mask
            };
            if std::ptr::eq(self, later) {
                others &= u32::MAX << (at + 1);
            }
            for b in set_bit_indexes(others).map(|at| later.segment(at)) {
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

fn matching_segments_mask(vertices: &[Coord], test: impl Fn(Line) -> bool) -> u32 {
    vertices
        .windows(2)
        .rfold(0, |mask, ends| mask << 1 | u32::from(test(Line { start: ends[0], end: ends[1] })))
}

fn set_bit_indexes(mut mask: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = mask.trailing_zeros() as usize;
        mask &= mask.checked_sub(1)?;
        Some(lowest)
    })
}
