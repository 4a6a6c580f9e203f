//! Finds the closest points of two outlines that contain circular arcs, by comparing all pairs of segments and arcs.

use super::distance::{PointPair, closest_between_segments, shortest_pair};
use super::segments::{distance, nearest_point_on_segment, orientation};
use crate::boxes::circle_through_points;
use crate::calls::count_steps_and_check_interrupts;
use crate::model::Shape;
use geo::{Coord, Line, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;

pub fn nearest_pair(a: &Shape, b: &Shape) -> PgResult<Option<PointPair>> {
    let (others, mut best) = (segments_and_arcs(b), None);
    for own in segments_and_arcs(a) {
        interrupts::check()?;
        best =
            shortest_pair(best.into_iter().chain(others.iter().filter_map(|other| own.nearest_pair(other))));
    }
    Ok(best)
}

/// A straight segment, or a circular arc with that segment as its chord.
struct SegmentOrArc {
    chord: Line,
    arc: Option<Arc>,
}

#[derive(Clone, Copy)]
struct Arc {
    center: Coord,
    radius: f64,
    middle_point: Coord,
}

fn segments_and_arcs(shape: &Shape) -> Vec<SegmentOrArc> {
    let mut pieces = Vec::new();
    for leaf in shape.leaves() {
        let step = if let Shape::CircularString(_) = leaf { 2 } else { 1 };
        for vertices in
            leaf.paths().flat_map(|path| path.windows(path.len().clamp(1, step + 1)).step_by(step))
        {
            count_steps_and_check_interrupts(1);
            let circle = vertices.try_into().ok().and_then(circle_through_points);
            let arc = circle.map(|(center, radius)| Arc {
                center: center.into(),
                radius,
                middle_point: vertices[1].into(),
            });
            pieces.push(SegmentOrArc { chord: Line::new(vertices[0], vertices[vertices.len() - 1]), arc });
        }
    }
    pieces
}

impl SegmentOrArc {
    /// Given a point on the full circle of this arc, or on the infinite line of this segment, returns whether it lies
    /// on the arc or segment itself.
    fn covers_point(&self, at: Coord) -> bool {
        let Line { start, end } = self.chord;
        match self.arc {
            Some(arc) => orientation(start, end, at) == orientation(start, end, arc.middle_point),
            None => (at - start).dot_product(at - end) <= 0.0,
        }
    }

    fn nearest_point(&self, at: Coord) -> Coord {
        let Some(Arc { center, radius, .. }) = self.arc else {
            return nearest_point_on_segment(self.chord, at);
        };
        let Line { start, end } = self.chord;
        let radial = (at - center).try_normalize().map(|direction| center + direction * radius);
        radial.filter(|on| self.covers_point(*on)).unwrap_or(if distance(at, start) <= distance(at, end) {
            start
        } else {
            end
        })
    }

    /// Returns the closest points of two segments or arcs. Those points lie at an end point, at an intersection, or on
    /// the line that is perpendicular to both.
    fn nearest_pair(&self, other: &SegmentOrArc) -> Option<PointPair> {
        let Arc { center, radius, .. } = match (self.arc, other.arc) {
            (None, None) => return closest_between_segments(self.chord, other.chord),
            (None, Some(_)) => return other.nearest_pair(self).map(|[a, b]| [b, a]),
            (Some(arc), _) => arc,
        };
        let mut candidates = vec![self.chord.start, self.chord.end];
        if let Some(axis) =
            other.arc.map_or(other.chord.delta().left(), |arc| arc.center - center).try_normalize()
        {
            let along = other.arc.map_or((other.chord.start - center).dot_product(axis), |arc| {
                let apart = distance(center, arc.center);
                (apart.powi(2) + radius.powi(2) - arc.radius.powi(2)) / (2.0 * apart)
            });
            let aside = (radius.powi(2) - along.powi(2)).sqrt();
            let crossings = [aside, -aside].map(|aside| center + axis * along + axis.left() * aside);
            if let Some(at) = crossings
                .iter()
                .find(|at| aside >= 0.0 && self.covers_point(**at) && other.covers_point(**at))
            {
                return Some([*at; 2]);
            }
            candidates.extend(
                [center + axis * radius, center - axis * radius].iter().filter(|at| self.covers_point(**at)),
            );
        }
        let to_ends = [other.chord.start, other.chord.end].map(|at| [self.nearest_point(at), at]);
        shortest_pair(candidates.into_iter().map(|at| [at, other.nearest_point(at)]).chain(to_ends))
    }
}
