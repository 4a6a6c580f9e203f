//! Computes the intersection matrix of any two shapes. The points, lines and area of a collection are related
//! separately, and this module combines the resulting matrices.

use super::matrix::{
    BoundaryRule, MOD_2_BOUNDARY_RULE, MatrixCells, compute_intersection_matrix, line_boundary,
};
use super::overlay::{OverlayOperation, overlay, union_polygons};
use super::parts::{IndexedShape, PlanarParts};
use super::prepared::PreparedGeometry;
use geo::coordinate_position::CoordPos::{self, Inside, OnBoundary, Outside};
use geo::dimensions::Dimensions::{self, Empty, OneDimensional, TwoDimensional, ZeroDimensional};
use redoubt_error::{PgError, PgResult};

const LOCATIONS: [CoordPos; 3] = [Inside, OnBoundary, Outside];

/// Splits a collection into one layer per dimension (points, lines, polygons), treating the collection as the union of
/// its members.
pub fn split_into_layers(mut parts: PlanarParts) -> PgResult<Vec<IndexedShape>> {
    let area = PlanarParts::from_polygons(union_polygons(std::mem::take(&mut parts.polygons))?);
    let PlanarParts { points, lines, .. } = overlay(&parts, &area, OverlayOperation::Union)?;
    let mut layers = vec![PlanarParts::from_points(points), PlanarParts::from_lines(lines), area];
    layers.retain(|layer| !layer.is_empty());
    layers.resize_with(layers.len().max(1), PlanarParts::default);
    Ok(layers.into_iter().map(IndexedShape::new).collect())
}

/// Returns the intersection matrix as a nine-character string, using the given boundary node rule.
pub fn matrix_with_boundary_rule(
    a: &PreparedGeometry,
    b: &PreparedGeometry,
    rule: BoundaryRule,
) -> PgResult<String> {
    if a.may_members_overlap || b.may_members_overlap {
        return Err(PgError::unsupported("ST_Relate of a collection with a boundary node rule"));
    }
    let cells = compute_intersection_matrix([&a.indexed, &b.indexed], rule);
    Ok(format_matrix(|in_a, in_b| cells[in_a as usize][in_b as usize]))
}

/// Returns the intersection matrix as a nine-character string.
pub fn intersection_matrix(a: &PreparedGeometry, b: &PreparedGeometry) -> PgResult<String> {
    let (of_a, of_b) = (a.layers_by_dimension()?, b.layers_by_dimension()?);
    let pairs = Vec::from_iter(of_a.iter().map(|a| {
        Vec::from_iter(of_b.iter().map(|b| compute_intersection_matrix([a, b], MOD_2_BOUNDARY_RULE)))
    }));
    let get = |pair: &MatrixCells, in_a: CoordPos, in_b: CoordPos| pair[in_a as usize][in_b as usize];
    if let ([_], [_]) = (of_a, of_b) {
        return Ok(format_matrix(|in_a, in_b| get(&pairs[0][0], in_a, in_b)));
    }
    let a_outside = dimensions_outside(a, &b.indexed, |layer| {
        pairs[layer].iter().all(|pair| get(pair, Inside, Outside) != Empty)
    })?;
    let b_outside = dimensions_outside(b, &a.indexed, |layer| {
        pairs.iter().all(|row| get(&row[layer], Outside, Inside) != Empty)
    })?;
    let cell = |in_a, in_b| match (in_a, in_b) {
        (Outside, Outside) => TwoDimensional,
        (_, Outside) => a_outside[usize::from(in_a == OnBoundary)],
        (Outside, _) => b_outside[usize::from(in_b == OnBoundary)],
        _ => pairs.iter().flatten().map(|pair| get(pair, in_a, in_b)).max().unwrap_or(Empty),
    };
    Ok(format_matrix(cell))
}

fn format_matrix(cell: impl Fn(CoordPos, CoordPos) -> Dimensions) -> String {
    let letter = |in_a, in_b| match cell(in_a, in_b) {
        Empty => 'F',
        ZeroDimensional => '0',
        OneDimensional => '1',
        TwoDimensional => '2',
    };
    LOCATIONS.into_iter().flat_map(|in_a| LOCATIONS.map(|in_b| letter(in_a, in_b))).collect()
}

/// Returns the dimensions of the parts of `shape`'s interior and boundary that lie outside `other`. Both shapes are
/// viewed as layers, one per dimension. Only the layers of `shape` for which `leaves_each` is true are examined: those
/// that no single layer of `other` covers. Several layers of `other` may still cover one together.
fn dimensions_outside(
    shape: &PreparedGeometry,
    other: &IndexedShape,
    leaves_each: impl Fn(usize) -> bool,
) -> PgResult<[Dimensions; 2]> {
    let leave_all = |lines| -> PgResult<bool> {
        Ok(!overlay(&PlanarParts::from_lines(lines), &other.parts, OverlayOperation::Difference)?.is_empty())
    };
    let [mut interior, mut boundary] = [Empty; 2];
    for (_, layer) in shape.layers_by_dimension()?.iter().enumerate().filter(|(at, _)| leaves_each(*at)) {
        let PlanarParts { points, lines, polygons } = &layer.parts;
        if points.iter().any(|at| !other.covers(*at)) {
            interior = ZeroDimensional;
        }
        // Use the shape's original lines, because the layer's lines were cut at rounded positions.
        if !lines.is_empty() && leave_all(shape.indexed.parts.lines.clone())? {
            interior = OneDimensional;
            if line_boundary(lines, MOD_2_BOUNDARY_RULE).into_iter().any(|at| !other.covers(at)) {
                boundary = ZeroDimensional;
            }
        }
        if !polygons.is_empty() {
            interior = TwoDimensional;
            if leave_all(layer.parts.rings().cloned().collect())? {
                boundary = OneDimensional;
            }
        }
    }
    Ok([interior, boundary])
}
