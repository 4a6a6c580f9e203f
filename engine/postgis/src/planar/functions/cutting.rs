//! Functions that cut a geometry into pieces: by another geometry, by a box, or by vertex count.

use super::linear::{Ordinate, clip_to_range};
use super::overlays::overlay_with_optional_grid;
use super::{TWO_GEOMETRY_ARGUMENTS, require};
use crate::boxes::{Bounds, BoxValue};
use crate::calls::postgis_error;
use crate::model::{Coord, Geometry, Kind, Shape};
use crate::planar::convert::{
    dimension, interpolate, length_2d, result_with_input_z, to_line_string, to_path,
};
use crate::planar::graph::enclosed_faces;
use crate::planar::hulls::interior_point;
use crate::planar::overlay::{OverlayOperation, dissolve, overlay};
use crate::planar::parts::{IndexedShape, PlanarParts};
use crate::planar::segments::{
    BBox, bbox_from_corners, closest_point_fraction, compare_x_then_y, expand_bbox, max_abs_coordinate,
    segment_tree,
};
use crate::{scalar, set};
use geo::LineString;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::interrupts;
use rstar::Envelope;

/// The maximum depth of subdivision. A limit is needed because halving cannot separate vertices that are equal or
/// nearly equal.
const MAX_SUBDIVISION_DEPTH: usize = 50;

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        &format!("st_split({TWO_GEOMETRY_ARGUMENTS}) geometry"),
        scalar!(|g: Geometry, blade: Geometry| split(&g, &blade)),
    );
    x.function(
        "st_clipbybox2d(geom geometry, box box2d) geometry",
        scalar!(|g: Geometry, to: BoxValue| clip_by_box(g, to)),
    );
    x.function(
        "st_wrapx(geom geometry, wrap float8, move float8) geometry",
        scalar!(|g: Geometry, at: f64, by: f64| wrap_x(g, at, by)),
    );
    x.set_returning_function(
        "st_subdivide(geom geometry, maxvertices int4 = 256, gridsize float8 = -1.0) setof geometry",
        set!(|g: Geometry, most: i32, grid: Option<f64>| subdivide(&g, most, grid)?),
    );
}

/// Clips `parts` to a box. No part changes its dimension, and no vertices are added where lines intersect each other.
pub fn clip(parts: &PlanarParts, to: BBox, grid: Option<f64>) -> PgResult<PlanarParts> {
    let Some(own) = parts.bbox().filter(|own| own.intersects(&to)) else { return Ok(PlanarParts::default()) };
    // Shrink the clip box first, because one that is much larger than the geometry would lose precision.
    let near = expand_bbox(own, own.perimeter_value() + grid.unwrap_or(0.0).max(0.0));
    let to = BBox::from_corners(near.min_point(&to.lower()), near.min_point(&to.upper()));
    let across =
        |line: &LineString| clip_to_range(&to_path(line), Ordinate::X, [to.lower()[0], to.upper()[0]]);
    let upward = |line: Vec<Coord>| clip_to_range(&line, Ordinate::Y, [to.lower()[1], to.upper()[1]]);
    let pieces = parts.lines.iter().flat_map(across).flat_map(upward).filter(|line| line.len() > 1);
    let mut clipped = PlanarParts::from_lines(pieces.map(|line| to_line_string(&line)).collect());
    clipped.points.extend(parts.points.iter().filter(|at| to.contains_point(&(**at).into())));
    if !parts.polygons.is_empty() {
        let area = PlanarParts::from_polygons(parts.polygons.clone());
        clipped.polygons = overlay_with_optional_grid(
            &area,
            &PlanarParts::from_bbox(to),
            OverlayOperation::Intersection,
            grid,
        )?
        .polygons;
    }
    Ok(clipped)
}

fn clip_by_box(g: Geometry, BoxValue { bounds, .. }: BoxValue) -> PgResult<Geometry> {
    let (parts, to) =
        (PlanarParts::from_shape(&g.shape)?, bbox_from_corners(bounds.min.into(), bounds.max.into()));
    if parts.bbox().is_none_or(|own| to.contains_envelope(&own)) {
        return Ok(g);
    }
    let mut clipped = clip(&parts, to, None)?;
    // Omit anything that lies only on the boundary of the box.
    let is_inner = |at: geo::Coord| [to.lower(), to.upper()].iter().all(|[x, y]| at.x != *x && at.y != *y);
    clipped.points.retain(|at| is_inner(*at));
    for LineString(line) in std::mem::take(&mut clipped.lines) {
        let pieces = line.chunk_by(|a, b| is_inner((*a + *b) / 2.0)).filter(|piece| piece.len() > 1);
        clipped.lines.extend(pieces.map(|piece| LineString(piece.to_vec())));
    }
    for polygon in &mut clipped.polygons {
        polygon.exterior_mut(rotate_to_smallest_vertex);
    }
    result_with_input_z(&[&g], clipped.to_shape_or_empty(g.kind()))
}

/// Rotates a ring so that it starts at its smallest vertex. The result is not closed.
fn rotate_to_smallest_vertex(LineString(ring): &mut LineString) {
    ring.pop();
    let least = (0..ring.len()).min_by(|a, b| compare_x_then_y(&ring[*a], &ring[*b]));
    ring.rotate_left(least.unwrap_or(0));
}

fn subdivide(g: &Geometry, most: i32, grid: Option<f64>) -> PgResult<Vec<Geometry>> {
    require(most >= 5, "maxvertices must be 5 or more")?;
    let (parts, mut pieces) = (PlanarParts::from_shape(&g.shape)?, Vec::new());
    let highest = parts.dimension().unwrap_or(0);
    let mut pending: Vec<(PlanarParts, usize)> =
        split_into_components(parts.filter_by_dimension(highest)).rev().map(|one| (one, 0)).collect();
    while let Some((piece, halvings)) = pending.pop() {
        interrupts::check()?;
        let Some(whole) = piece.bbox() else { continue };
        if piece.coords().count() <= most as usize
            || halvings == MAX_SUBDIVISION_DEPTH
            || whole.lower() == whole.upper()
        {
            pieces.push(piece.to_shape_or_empty(g.kind()));
            continue;
        }
        for half in split_in_half(piece, whole, grid)?.into_iter().rev() {
            pending.extend(split_into_components(half).rev().map(|one| (one, halvings + 1)));
        }
    }
    let all = result_with_input_z(&[g], Shape::Collection(Kind::GeometryCollection, pieces))?;
    Ok(match &all.shape {
        Shape::Collection(_, pieces) if pieces.len() == 1 && pieces[0].kind() == g.kind() => vec![g.clone()],
        Shape::Collection(_, pieces) => pieces.iter().map(|piece| all.with_shape(piece.clone())).collect(),
        _ => vec![all],
    })
}

/// Splits a geometry's parts into one item per polygon, one per line, and one for all points.
fn split_into_components(
    PlanarParts { points, lines, polygons }: PlanarParts,
) -> impl DoubleEndedIterator<Item = PlanarParts> {
    let polygons = polygons.into_iter().map(|one| PlanarParts::from_polygons(vec![one]));
    polygons
        .chain(lines.into_iter().map(|one| PlanarParts::from_lines(vec![one])))
        .chain([PlanarParts::from_points(points)])
}

/// Splits a piece in two. Polygons are cut across the longer side of their bounding box, at the most central vertex.
/// Lines and points are divided by vertex count.
fn split_in_half(mut piece: PlanarParts, whole: BBox, grid: Option<f64>) -> PgResult<[PlanarParts; 2]> {
    let (low, high) = (whole.lower(), whole.upper());
    let axis = usize::from(high[1] - low[1] >= high[0] - low[0]);
    let along = |at: &geo::Coord| [at.x, at.y][axis];
    if let Some(LineString(line)) = piece.lines.first() {
        let middle = line.len() / 2;
        return Ok([&line[..=middle], &line[middle..]]
            .map(|half| PlanarParts::from_lines(vec![half.to_vec().into()])));
    }
    if piece.polygons.is_empty() {
        piece.points.sort_by(|a, b| along(a).total_cmp(&along(b)));
        let second = PlanarParts::from_points(piece.points.split_off(piece.points.len() / 2));
        return Ok([piece, second]);
    }
    let center = whole.center()[axis];
    let inner = piece.coords().map(along).filter(|at| low[axis] < *at && *at < high[axis]);
    let cut = inner.min_by(|a, b| (a - center).abs().total_cmp(&(b - center).abs())).unwrap_or(center);
    let half = |from: [f64; 2], mut to: [f64; 2]| {
        to[axis] = cut;
        clip(&piece, BBox::from_corners(from, to), grid)
    };
    Ok([half(low, high)?, half(high, low)?])
}

fn split(g: &Geometry, blade: &Geometry) -> PgResult<Geometry> {
    g.check_same_srid(blade, "ST_Split")?;
    let cutting = PlanarParts::from_shape(&blade.shape)?;
    let (edges, mut pieces) = (PlanarParts::from_lines(cutting.paths().cloned().collect()), Vec::new());
    let by = dimension(&blade.shape).filter(|_| blade.kind() < Kind::GeometryCollection);
    for leaf in g.shape.leaves() {
        let parts = PlanarParts::from_shape(leaf)?;
        match (leaf, by) {
            (Shape::LineString(line), _) if length_2d(line) == 0.0 => pieces.push(leaf.clone()),
            (Shape::LineString(line), Some(0)) => pieces.extend(split_at_points(line, &cutting.points)),
            (Shape::LineString(_), Some(_)) => {
                let shared = overlay(&parts, &edges, OverlayOperation::Intersection)?.lines;
                require(shared.is_empty(), "the blade runs along the line that it is to split")?;
                pieces.extend(overlay(&parts, &edges, OverlayOperation::Difference)?.to_shapes());
            }
            (Shape::Polygon(_), Some(1)) => pieces.extend(split_area(parts, &edges)?),
            (Shape::LineString(_) | Shape::Polygon(_), _) => {
                let what = if leaf.kind() == Kind::Polygon { "Polygon" } else { "LineString" };
                return Err(postgis_error(format!("a {} cannot split a {what}", blade.kind().name())));
            }
            _ => return Err(postgis_error(format!("a {} cannot be split", leaf.kind().name()))),
        }
    }
    let pieces = Shape::Collection(Kind::GeometryCollection, pieces);
    if by == Some(0) { Ok(g.with_shape(pieces)) } else { result_with_input_z(&[g], pieces) }
}

/// Implements `ST_WrapX`: the parts left of the X coordinate `at` are moved right by `by`. If `by` is negative, the
/// parts right of `at` are moved left instead.
fn wrap_x(mut g: Geometry, at: f64, by: f64) -> PgResult<Geometry> {
    let Some(Bounds { min, max }) = g.shape.bounds().filter(|_| by != 0.0) else { return Ok(g) };
    if let Some(kind) = g.shape.find_unsupported_kind(&[]) {
        return Err(postgis_error(format!("a {} cannot be wrapped", kind.name())));
    }
    let mut shift = |piece: &mut Shape| {
        let past = piece.bounds().map_or(0.0, |own| (own.min.x.midpoint(own.max.x) - at) * by.signum());
        if past < 0.0 || (past == 0.0 && piece.kind() != Kind::Point) {
            piece.edit_coords(|vertex| vertex.x += by);
        }
    };
    if at <= min.x || max.x <= at {
        g.shape.edit_leaves(&mut shift);
        return Ok(g);
    }
    if let Shape::Collection(kind, members) = g.shape {
        let members: Vec<_> = members
            .into_iter()
            .map(|shape| wrap_x(Geometry { shape, ..g }, at, by))
            .collect::<PgResult<_>>()?;
        g.dims.has_m = members.iter().all(|member| member.dims.has_m);
        let kind = if members.iter().all(|member| kind.can_contain(member.kind())) {
            kind
        } else {
            Kind::GeometryCollection
        };
        return Ok(Geometry {
            shape: Shape::Collection(kind, members.into_iter().map(|member| member.shape).collect()),
            ..g
        });
    }
    let margin = max.x - min.x;
    let blade = Shape::LineString(vec![Coord::xy(at, min.y - margin), Coord::xy(at, max.y + margin)]);
    let mut pieces = split(&g, &g.with_shape(blade))?;
    pieces.shape.edit_leaves(&mut shift);
    result_with_input_z(
        &[&pieces],
        dissolve(PlanarParts::from_shape(&pieces.shape)?)?.to_shape_or_empty(g.kind()),
    )
}

fn split_area(area: PlanarParts, blade: &PlanarParts) -> PgResult<Vec<Shape>> {
    let lines = dissolve(PlanarParts::from_lines(area.rings().chain(&blade.lines).cloned().collect()))?.lines;
    let area = IndexedShape::new(area);
    let faces = split_into_components(PlanarParts::from_polygons(enclosed_faces(&lines)?));
    let inside = faces.filter(|face| interior_point(face).is_some_and(|at| area.area_covers(at)));
    Ok(inside.flat_map(|face| face.to_shapes()).collect())
}

/// Splits a line at the given points. A point counts as being on the line if it is within rounding error of it.
fn split_at_points(line: &[Coord], points: &[geo::Coord]) -> Vec<Shape> {
    let flat = [to_line_string(line)];
    let (tree, slack) = (segment_tree(&flat), (max_abs_coordinate(&flat) * f64::EPSILON).powi(2));
    let place = |at: &geo::Coord| {
        let first =
            tree.locate_within_distance((*at).into(), slack).min_by_key(|segment| segment.index_in_path)?;
        Some((first.index_in_path, closest_point_fraction(first.line, *at), *at))
    };
    let mut cuts: Vec<_> = points.iter().filter_map(place).collect();
    cuts.sort_by(|a, b| b.0.cmp(&a.0).then(b.1.total_cmp(&a.1)));
    let (mut pieces, mut piece) = (Vec::new(), Vec::from_iter(line.first().copied()));
    for (index, ends) in line.windows(2).enumerate() {
        while let Some((_, fraction, at)) = cuts.pop_if(|cut| cut.0 == index) {
            let at = Coord { x: at.x, y: at.y, ..interpolate(ends[0], ends[1], fraction) };
            piece.push(at);
            pieces.push(std::mem::replace(&mut piece, vec![at]));
        }
        piece.push(ends[1]);
    }
    pieces.push(piece);
    pieces.iter_mut().for_each(Vec::dedup);
    pieces.into_iter().filter(|piece| piece.len() > 1).map(Shape::LineString).collect()
}
