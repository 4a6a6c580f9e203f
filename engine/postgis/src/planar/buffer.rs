//! Buffers and offset curves.
//!
//! A raw outline, which may intersect itself, is traced clockwise around each part, and the `fill` module computes the
//! area that it encloses. `geo`'s buffer is not used because it lacks single-sided buffers and mitre limits, and rounds
//! its vertices to 32 bits.

use super::fill::{CLOCKWISE_RULE, RingStart, enclosed_area};
use super::graph::merge_lines;
use super::overlay::{OverlayOperation, overlay, union_polygons};
use super::parts::{PlanarParts, interior_on_left_by_ring, reversed_if, rings};
use super::segments::{
    distance, max_abs_coordinate, midpoint, orientation, segment_tree, segments, without_repeated_points,
};
use super::{check_coordinate_range, check_vertex_count};
use crate::calls::interruptible;
use geo::{BoundingRect, Coord, Line, LineString, Orientation, Polygon, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_functions::{interrupts, memory};
use rustc_hash::FxHashMap;
use std::f64::consts::{FRAC_PI_2, PI, TAU};

/// A buffer's outline with at most this many inner loops is always processed in one piece, even if the loops all
/// intersect. An inner loop arises at an inner corner between short segments, where the outline detours back to the
/// path being buffered.
const MAX_LOOPS_WITHOUT_DENSITY_CHECK: usize = 32;
/// The density of inner loops above which a path is buffered in pieces, if it also has more than
/// [`MAX_LOOPS_WITHOUT_DENSITY_CHECK`] loops. An inner loop is a place where the buffer's outline detours back to the
/// path. Density is the average number of loops per grid square, whose side is the buffer width.
const MAX_INNER_LOOP_DENSITY: usize = 12;
const SEGMENTS_PER_PIECE: usize = 12;
/// If the offset lines of two consecutive segments end closer together than this fraction of the buffer width, they are
/// joined at a single vertex.
const NEGLIGIBLE_GAP_FRACTION: f64 = 1e-3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cap {
    Round,
    Flat,
    Square,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Join {
    Round,
    Mitre,
    Bevel,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BufferSide {
    Both,
    Left,
    Right,
}

#[derive(Clone, Copy)]
pub struct BufferStyle {
    /// The number of segments per quarter circle.
    pub quadrant_segments: usize,
    pub cap: Cap,
    pub join: Join,
    /// The maximum distance of a mitre from its vertex, in multiples of the buffer width.
    pub mitre_limit: f64,
    pub side: BufferSide,
}

impl Default for BufferStyle {
    fn default() -> BufferStyle {
        BufferStyle {
            quadrant_segments: 8,
            cap: Cap::Round,
            join: Join::Round,
            mitre_limit: 5.0,
            side: BufferSide::Both,
        }
    }
}

pub fn buffer(parts: &PlanarParts, width: f64, style: BufferStyle) -> PgResult<Vec<Polygon>> {
    let width = if style.side == BufferSide::Right { -width } else { width };
    let is_round = (style.cap, style.join, style.side) == (Cap::Round, Join::Round, BufferSide::Both);
    let pen = BufferBuilder { width: width.abs(), style, skips_concavities: is_round };
    let mut areas = Vec::new();
    for polygon in &parts.polygons {
        areas.extend(pen.buffer_polygon(polygon, width < 0.0)?);
    }
    for mut line in parts.lines.iter().map(without_repeated_points) {
        if style.side != BufferSide::Both && line.0.len() > 1 {
            if width < 0.0 {
                line.0.reverse();
            }
            areas.extend(pen.buffer_left_side(&line.0)?);
        } else if width > 0.0 {
            areas.extend(pen.buffer_line(&line.0)?);
        }
    }
    check_vertex_count(parts.points.len().saturating_mul(style.quadrant_segments))?;
    for point in parts.points.iter().filter(|_| width > 0.0) {
        areas.extend(pen.buffer_point(*point)?);
    }
    union_polygons(areas)
}

/// Returns the part of the buffer's boundary that is to the left of the line, or to the right for a negative width. The
/// result has the same direction as the line.
pub fn offset_curve(line: &LineString, width: f64, style: BufferStyle) -> PgResult<Vec<LineString>> {
    let pen = BufferBuilder { width: width.abs(), style, skips_concavities: false };
    let mut path = without_repeated_points(line).0;
    if path.len() < 2 {
        return Ok(Vec::new());
    }
    if width < 0.0 {
        path.reverse();
    }
    let mut outline = pen.new_outline();
    outline.append_left_side(&path)?;
    let area = pen.buffer_line(&path)?;
    let raw = [LineString(outline.vertices)];
    let (tree, tolerance) = (segment_tree(&raw), max_abs_coordinate(&raw) * 1e-12);
    let is_raw =
        |line: &Line| tree.locate_within_distance(midpoint(*line).into(), tolerance.powi(2)).count() > 0;
    let kept = segments(area.iter().flat_map(rings)).map(|segment| segment.line).filter(is_raw);
    let mut curves = merge_lines(&Vec::from_iter(kept.map(LineString::from)), true, |_| false);
    curves.iter_mut().filter(|_| width < 0.0).for_each(|curve| curve.0.reverse());
    Ok(curves)
}

#[derive(Clone, Copy)]
struct BufferBuilder {
    width: f64,
    style: BufferStyle,
    skips_concavities: bool,
}

impl BufferBuilder {
    fn new_outline(&self) -> RawOffsetCurve {
        RawOffsetCurve {
            width: self.width,
            style: self.style,
            vertices: Vec::new(),
            inner_loop_vertices: Vec::new(),
        }
    }

    /// Removes narrow concavities from the left side of a long path, by connecting the vertices on either side of each.
    /// The connection is no longer than one of the segments that approximate a rounded corner. So however deep the
    /// concavity is, the buffer's outline moves by no more than the error of that approximation.
    fn skip_concavities(&self, path: &[Coord]) -> Vec<Coord> {
        if !self.skips_concavities || path.len() <= MAX_LOOPS_WITHOUT_DENSITY_CHECK {
            return path.to_vec();
        }
        let longest = self.width * FRAC_PI_2
            / self.style.quadrant_segments.max(BufferStyle::default().quadrant_segments) as f64;
        // Keep the first corner and the last segment, which are needed for end caps and for closing a ring.
        let (mut kept, last) = (Vec::new(), path.len() - 1);
        for &next in &path[..last] {
            while let [_, _, .., before, at] = kept[..]
                && distance(before, next) <= longest
                && orientation(before, at, next) == Orientation::CounterClockwise
            {
                kept.pop();
            }
            kept.push(next);
        }
        kept.push(path[last]);
        kept
    }

    fn fill_outlines(&self, outlines: Vec<RawOffsetCurve>) -> PgResult<Vec<Polygon>> {
        interrupts::check()?;
        let mut rings: Vec<LineString> = outlines.into_iter().map(|one| LineString(one.vertices)).collect();
        rings.iter_mut().for_each(LineString::close);
        check_coordinate_range(rings.iter().flatten())?;
        if matches!(&rings[..], [only] if is_convex(&only.0)) {
            return Ok(vec![Polygon::new(rings.remove(0), Vec::new())]);
        }
        enclosed_area(&rings, CLOCKWISE_RULE, RingStart::FirstVertex)
    }

    fn buffer_point(&self, center: Coord) -> PgResult<Vec<Polygon>> {
        let (mut outline, width) = (self.new_outline(), self.width);
        match self.style.cap {
            Cap::Flat => return Ok(Vec::new()),
            Cap::Round => outline.append_arc(center, Coord { x: width, y: 0.0 }, 0.0, TAU)?,
            Cap::Square => {
                let corners = [(width, width), (width, -width), (-width, -width), (-width, width)];
                outline.vertices.extend(corners.map(|corner| center + corner.into()));
            }
        }
        check_coordinate_range(&outline.vertices)?;
        // Rounding can only make a circle intersect itself if the circle is tiny relative to its coordinates.
        if width < center.magnitude() * 1e-9 {
            return self.fill_outlines(vec![outline]);
        }
        Ok(vec![Polygon::new(LineString(outline.vertices), Vec::new())])
    }

    fn buffer_line(&self, path: &[Coord]) -> PgResult<Vec<Polygon>> {
        let outlines = match path {
            [point] => return self.buffer_point(*point),
            _ if is_ring(path) => {
                vec![self.ring_left_outline(path)?, self.ring_left_outline(&reversed(path))?]
            }
            _ => vec![self.outline_of_open_path(path, [self.style.cap; 2])?],
        };
        if has_dense_inner_loops(&outlines) {
            self.buffer_in_pieces(path)
        } else {
            self.fill_outlines(outlines)
        }
    }

    fn outline_of_open_path(&self, path: &[Coord], [first, last]: [Cap; 2]) -> PgResult<RawOffsetCurve> {
        let mut outline = self.new_outline();
        for (side, cap) in [(path, last), (&reversed(path), first)] {
            outline.append_joins(&self.skip_concavities(side))?;
            outline.append_cap(side[side.len() - 2], side[side.len() - 1], cap)?;
        }
        Ok(outline)
    }

    /// Buffers a path in pieces and returns the union of the results. Adjacent pieces share a segment, so that every
    /// corner of the path lies inside one piece.
    fn buffer_in_pieces(&self, path: &[Coord]) -> PgResult<Vec<Polygon>> {
        let inner = if (self.style.cap, self.style.join) == (Cap::Round, Join::Round) {
            Cap::Round
        } else {
            Cap::Flat
        };
        let (path, outer) = if is_ring(path) {
            ([path, &path[1..2]].concat(), inner)
        } else {
            (path.to_vec(), self.style.cap)
        };
        let mut areas = Vec::new();
        for start in (0..path.len() - 1).step_by(SEGMENTS_PER_PIECE) {
            let end = path.len().min(start + SEGMENTS_PER_PIECE + 2);
            let caps = [start == 0, end == path.len()].map(|is_outer| if is_outer { outer } else { inner });
            areas.extend(self.fill_outlines(vec![self.outline_of_open_path(&path[start..end], caps)?])?);
        }
        union_polygons(areas)
    }

    fn buffer_left_side(&self, path: &[Coord]) -> PgResult<Vec<Polygon>> {
        let mut outline = RawOffsetCurve { vertices: reversed(path), ..self.new_outline() };
        outline.append_left_side(path)?;
        self.fill_outlines(vec![outline])
    }

    fn ring_left_outline(&self, ring: &[Coord]) -> PgResult<RawOffsetCurve> {
        let mut outline = self.new_outline();
        outline.append_joins(&self.skip_concavities(&[&[ring[ring.len() - 2]], ring].concat()))?;
        Ok(outline)
    }

    fn buffer_polygon(&self, polygon: &Polygon, inward: bool) -> PgResult<Vec<Polygon>> {
        let turned: Vec<bool> = interior_on_left_by_ring(polygon).collect();
        let mut rings: Vec<_> = rings(polygon)
            .zip(&turned)
            .map(|(ring, turn)| without_repeated_points(&reversed_if(*turn, ring)))
            .collect();
        if self.width == 0.0 {
            return enclosed_area(&rings, CLOCKWISE_RULE, RingStart::FirstVertex);
        }
        if inward
            && polygon.bounding_rect().is_some_and(|own| own.width().min(own.height()) <= 2.0 * self.width)
        {
            return Ok(Vec::new());
        }
        if !is_ring(&rings[0].0) {
            return if inward { Ok(Vec::new()) } else { self.buffer_line(&rings[0].0) };
        }
        rings.retain(|ring| is_ring(&ring.0));
        let mut outlines = Vec::new();
        for (ring, is_turned) in rings.iter().zip(turned) {
            let mut outline =
                self.ring_left_outline(&if inward { reversed(&ring.0) } else { ring.0.clone() })?;
            // The result starts at the first corner, on the side of the original ring's last segment.
            if is_turned != inward {
                let mut corner = self.new_outline();
                let ends = [ring[ring.0.len() - 2], ring[0], ring[1]];
                corner.append_joins(&if inward { reversed(&ends) } else { ends.to_vec() })?;
                outline.vertices.rotate_left(corner.vertices.len().saturating_sub(1));
            }
            if inward && !outline.vertices.is_empty() {
                outline.vertices[1..].reverse();
            }
            outlines.push(outline);
        }
        if !has_dense_inner_loops(&outlines) {
            return self.fill_outlines(outlines);
        }
        let bands: Vec<_> =
            rings.iter().map(|ring| self.buffer_in_pieces(&ring.0)).collect::<PgResult<_>>()?;
        let band = PlanarParts::from_polygons(union_polygons(bands.concat())?);
        let operation = if inward { OverlayOperation::Difference } else { OverlayOperation::Union };
        Ok(overlay(&PlanarParts::from_polygons(vec![polygon.clone()]), &band, operation)?.polygons)
    }
}

fn is_ring(path: &[Coord]) -> bool {
    path.len() > 3 && path.first() == path.last()
}

fn has_dense_inner_loops(outlines: &[RawOffsetCurve]) -> bool {
    let mut squares = FxHashMap::<_, usize>::default();
    for outline in outlines {
        // Count each outline as a detour too, because the outlines of many small holes intersect each other in the same
        // way.
        for at in
            outline.inner_loop_vertices.iter().chain(outline.vertices.first()).map(|at| *at / outline.width)
        {
            *squares.entry((at.x.floor() as i64, at.y.floor() as i64)).or_default() += 1;
        }
    }
    let count: usize = squares.values().sum();
    count > MAX_LOOPS_WITHOUT_DENSITY_CHECK
        && squares.values().map(|own| own * own).sum::<usize>() > count * MAX_INNER_LOOP_DENSITY
}

/// Whether a closed path turns right at every vertex and winds around exactly once.
fn is_convex(ring: &[Coord]) -> bool {
    let corners =
        || (1..ring.len()).map(|at| [ring[at - 1], ring[at], *ring.get(at + 1).unwrap_or(&ring[1])]);
    corners().all(|[a, b, c]| orientation(a, b, c) == Orientation::Clockwise)
        && corners().filter(|[a, b, c]| a.x < b.x && b.x >= c.x).count() == 1
}

fn reversed(path: &[Coord]) -> Vec<Coord> {
    path.iter().rev().copied().collect()
}

/// A raw offset curve on the left side of a path.
struct RawOffsetCurve {
    width: f64,
    style: BufferStyle,
    vertices: Vec<Coord>,
    /// The vertices at which the outline makes a loop back to the path itself. These loops occur at inner corners
    /// between short segments.
    inner_loop_vertices: Vec<Coord>,
}

impl RawOffsetCurve {
    /// Returns the vector from a segment to its offset line.
    fn offset_vector(&self, from: Coord, to: Coord) -> Coord {
        ((to - from) * self.width / (to - from).magnitude()).left()
    }

    fn append_left_side(&mut self, path: &[Coord]) -> PgResult<()> {
        let last = path.len() - 1;
        self.vertices.push(path[0] + self.offset_vector(path[0], path[1]));
        self.append_joins(path)?;
        self.vertices.push(path[last] + self.offset_vector(path[last - 1], path[last]));
        Ok(())
    }

    fn append_joins(&mut self, path: &[Coord]) -> PgResult<()> {
        path.windows(3).try_for_each(|corner| self.append_join(corner[0], corner[1], corner[2]))
    }

    fn append_join(&mut self, before: Coord, at: Coord, after: Coord) -> PgResult<()> {
        let (from, to) = (self.offset_vector(before, at), self.offset_vector(at, after));
        let (sine, cosine) = (from.wedge_product(to).abs(), from.dot_product(to));
        let angle = sine.atan2(cosine);
        // The distance from the ends of the two offset lines to their intersection, in multiples of the width.
        let reach = sine / (self.width.powi(2) + cosine).max(0.0);
        match (orientation(before, at, after), self.style.join) {
            (Orientation::Collinear, _) if cosine > 0.0 => {}
            (Orientation::CounterClockwise, _) => {
                if reach * self.width * 2.0 <= distance(before, at).min(distance(at, after)) {
                    self.vertices.push(at + from + from.left() * reach);
                } else {
                    self.vertices.extend([at + from, at, at + to]);
                    self.inner_loop_vertices.push(at);
                }
            }
            _ if angle < NEGLIGIBLE_GAP_FRACTION => self.vertices.push(at + from),
            (_, Join::Round) => {
                self.append_arc(at, from, from.y.atan2(from.x), angle)?;
                self.vertices.push(at + to);
            }
            (_, Join::Mitre) if reach.hypot(1.0) <= self.style.mitre_limit => {
                self.vertices.push(at + from + from.right() * reach)
            }
            (Orientation::Clockwise, Join::Mitre) => {
                let cut = ((self.style.mitre_limit - (angle / 2.0).cos()) / (angle / 2.0).sin()).max(0.0);
                self.vertices.extend([at + from + from.right() * cut, at + to + to.left() * cut]);
            }
            _ => self.vertices.extend([at + from, at + to]),
        }
        Ok(())
    }

    fn append_cap(&mut self, before: Coord, end: Coord, cap: Cap) -> PgResult<()> {
        let normal = self.offset_vector(before, end);
        match cap {
            Cap::Round => {
                self.append_arc(end, normal, (end.y - before.y).atan2(end.x - before.x) + FRAC_PI_2, PI)?;
                self.vertices.push(end - normal);
            }
            Cap::Flat => self.vertices.extend([end + normal, end - normal]),
            Cap::Square => self.vertices.extend([
                end + normal,
                end + normal + normal.right(),
                end - normal + normal.right(),
            ]),
        }
        Ok(())
    }

    /// Appends a clockwise arc, omitting its last vertex. `start` is the direction angle of the vector `from`.
    fn append_arc(&mut self, center: Coord, from: Coord, start: f64, angle: f64) -> PgResult<()> {
        let steps = (angle / (FRAC_PI_2 / self.style.quadrant_segments as f64)).round() as usize;
        check_vertex_count(self.vertices.len() + steps)?;
        memory::check_allocation(steps * size_of::<Coord>())?;
        self.vertices.push(center + from);
        self.vertices.extend(interruptible(1..steps).map(|step| {
            let (y, x) = (start - step as f64 * (angle / steps as f64)).sin_cos();
            center + Coord { x, y } * self.width
        }));
        Ok(())
    }
}
