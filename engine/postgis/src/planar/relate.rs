//! The intersection matrix. `geo` takes all of a collection to have its highest dimension, so it is given the points,
//! the lines and the area one by one, and the matrices are put together here.

use super::noding::{check_crossings, node};
use super::overlay::{Operation, overlay, union_polygons};
use super::parts::{Indexed, Parts, rings};
use super::prepared::Prepared;
use super::segments::{by_position, key};
use geo::coordinate_position::CoordPos::{self, Inside, OnBoundary, Outside};
use geo::dimensions::Dimensions::{self, Empty, OneDimensional, TwoDimensional, ZeroDimensional};
use geo::relate::IntersectionMatrix;
use geo::{Coord, Geometry, LineString, PreparedGeometry, Relate};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::interrupts;
use rustc_hash::FxHashSet;

const PLACES: [CoordPos; 3] = [Inside, OnBoundary, Outside];

/// A shape's parts of one dimension, without what those of a higher one cover.
pub type Layer = PreparedGeometry<'static, Geometry>;

/// At least one, by rising dimension. A collection stands for the union of its members.
pub fn layers(shape: &Prepared) -> PgResult<Vec<Layer>> {
    check_crossings(&shape.indexed, &shape.indexed)?;
    let mut parts = shape.indexed.parts.clone();
    if shape.may_overlap {
        let area = Parts::of_polygons(union_polygons(std::mem::take(&mut parts.polygons))?);
        let united = overlay(&parts, &area, Operation::Union)?;
        parts = Parts { polygons: area.polygons, ..united };
    }
    let layers = match parts.is_mixed() {
        true => (0..3).map(|dimension| parts.clone().only(dimension)).filter(|one| !one.is_empty()).collect(),
        false => vec![parts],
    };
    Ok(layers.into_iter().map(|layer| layer.into_geo().into()).collect())
}

pub fn matrix(a: &Prepared, b: &Prepared) -> PgResult<IntersectionMatrix> {
    check_crossings(&a.indexed, &b.indexed)?;
    let (of_a, of_b) = (a.layers()?, b.layers()?);
    if let ([a], [b]) = (of_a, of_b) {
        return Ok(a.relate(b));
    }
    let pairs = Vec::from_iter(of_a.iter().map(|a| Vec::from_iter(of_b.iter().map(|b| a.relate(b)))));
    let a_outside =
        outside(a, &b.indexed, |layer| pairs[layer].iter().all(|pair| pair.get(Inside, Outside) != Empty))?;
    let b_outside =
        outside(b, &a.indexed, |layer| pairs.iter().all(|row| row[layer].get(Outside, Inside) != Empty))?;
    let cell = |in_a, in_b| match (in_a, in_b) {
        (Outside, Outside) => TwoDimensional,
        (_, Outside) => a_outside[usize::from(in_a == OnBoundary)],
        (Outside, _) => b_outside[usize::from(in_b == OnBoundary)],
        _ => pairs.iter().flatten().map(|pair| pair.get(in_a, in_b)).max().unwrap_or(Empty),
    };
    text(cell).parse().map_err(|_| PgError::internal("an intersection matrix is malformed"))
}

/// Whether a point at which so many lines end is on their boundary. OGC's rule, and `geo`'s, is that the number is odd.
pub type BoundaryRule = fn(usize) -> bool;

/// Another rule moves only single points. So the cells of a lower dimension than a line are found again, from the nodes.
pub fn text_by_rule(a: &Prepared, b: &Prepared, rule: BoundaryRule) -> PgResult<String> {
    if a.may_overlap || b.may_overlap {
        return Err(PgError::unsupported("ST_Relate of a collection with a boundary node rule"));
    }
    let (usual, shapes) = (matrix(a, b)?, [&a.indexed, &b.indexed]);
    let noded = node(&Vec::from_iter(shapes.iter().flat_map(|shape| shape.parts.paths()).cloned()))?;
    let outlines = <[_; 2]>::from(noded.split_at(a.indexed.parts.paths().count()))
        .map(|paths| FxHashSet::from_iter(paths.iter().flatten().map(|at| key(*at))));
    let boundaries = shapes.map(|shape| line_boundary(&shape.parts.lines, rule));
    let place =
        |side: usize, at: Coord| match (shapes[side].parts.dimension(), outlines[side].contains(&key(at))) {
            (Some(2), true) => OnBoundary,
            (Some(2), false) => shapes[side].locate(at),
            _ if boundaries[side].binary_search_by(|end| by_position(end, &at)).is_ok() => OnBoundary,
            (_, false) if !shapes[side].covers(at) => Outside,
            _ => Inside,
        };
    let mut at_nodes = [[Empty; 3]; 3];
    for &at in noded.iter().flatten().chain(shapes.iter().flat_map(|shape| &shape.parts.points)) {
        interrupts::check()?;
        at_nodes[place(0, at) as usize][place(1, at) as usize] = ZeroDimensional;
    }
    Ok(text(|in_a, in_b| match usual.get(in_a, in_b) {
        Empty | ZeroDimensional => at_nodes[in_a as usize][in_b as usize],
        higher => higher,
    }))
}

/// The nine letters of a matrix.
pub fn text(cell: impl Fn(CoordPos, CoordPos) -> Dimensions) -> String {
    let letter = |in_a, in_b| match cell(in_a, in_b) {
        Empty => 'F',
        ZeroDimensional => '0',
        OneDimensional => '1',
        TwoDimensional => '2',
    };
    PLACES.into_iter().flat_map(|in_a| PLACES.map(|in_b| letter(in_a, in_b))).collect()
}

/// What lies outside `other` of a shape's interior and of its boundary. `leaves_each` says whether a layer
/// is covered by no single layer of `other`. They may still cover it together.
fn outside(
    shape: &Prepared,
    other: &Indexed,
    leaves_each: impl Fn(usize) -> bool,
) -> PgResult<[Dimensions; 2]> {
    let leave_all = |lines| -> PgResult<bool> {
        Ok(!overlay(&Parts::of_lines(lines), &other.parts, Operation::Difference)?.is_empty())
    };
    let [mut interior, mut boundary] = [Empty; 2];
    for (_, layer) in shape.layers()?.iter().enumerate().filter(|(at, _)| leaves_each(*at)) {
        match layer.geometry() {
            Geometry::MultiPoint(points) if points.iter().any(|at| !other.covers(at.0)) => {
                interior = ZeroDimensional;
            }
            // The layer's own lines were cut at rounded places.
            Geometry::MultiLineString(lines) if leave_all(shape.indexed.parts.lines.clone())? => {
                interior = OneDimensional;
                if line_boundary(&lines.0, |ends| ends % 2 == 1).into_iter().any(|at| !other.covers(at)) {
                    boundary = ZeroDimensional;
                }
            }
            Geometry::MultiPolygon(area) => {
                interior = TwoDimensional;
                if leave_all(area.iter().flat_map(rings).cloned().collect())? {
                    boundary = OneDimensional;
                }
            }
            _ => {}
        }
    }
    Ok([interior, boundary])
}

/// Ordered by position.
fn line_boundary(lines: &[LineString], rule: BoundaryRule) -> Vec<Coord> {
    let mut ends =
        Vec::from_iter(lines.iter().flat_map(|line| [line.0.first(), line.0.last()]).flatten().copied());
    ends.sort_by(by_position);
    ends.chunk_by(|a, b| a == b).filter(|same| rule(same.len())).map(|same| same[0]).collect()
}
