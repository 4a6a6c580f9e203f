//! Spatial relationship predicates. Most cases are decided by bounding boxes, point location and a search for
//! intersecting segments. The rest need the DE-9IM intersection matrix.

use super::{TWO_GEOMETRY_ARGUMENTS, require};
use crate::calls::postgis_error;
use crate::model::Geometry;
use crate::planar::convert::{expect_line, to_line_string};
use crate::planar::matrix::BoundaryRule;
use crate::planar::parts::{IndexedShape, PlanarParts};
use crate::planar::prepared::{GeometryArg, PreparedGeometry, of_operands};
use crate::planar::relate;
use crate::planar::segments::{bbox_from_corners, orientation};
use crate::scalar;
use geo::coordinate_position::CoordPos;
use geo::relate::IntersectionMatrix;
use geo::{Intersects, Line, Orientation};
use redoubt_error::{PgError, PgResult};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::{ScalarFn, interrupts};

pub fn define_objects(x: &mut ExtensionDefinition) {
    use ContainmentTest::{Contains, ContainsProperly, Covers};
    let all: [(&str, ScalarFn); 10] = [
        ("intersects", of_operands!(|a, b| intersects(a, b, "ST_Intersects"))),
        ("contains", of_operands!(|a, b| test_containment(a, b, Contains, "ST_Contains"))),
        ("within", of_operands!(|a, b| test_containment(b, a, Contains, "ST_Within"))),
        ("covers", of_operands!(|a, b| test_containment(a, b, Covers, "ST_Covers"))),
        ("coveredby", of_operands!(|a, b| test_containment(b, a, Covers, "ST_CoveredBy"))),
        (
            "containsproperly",
            of_operands!(|a, b| test_containment(a, b, ContainsProperly, "ST_ContainsProperly")),
        ),
        ("touches", of_operands!(|a, b| intersects(a, b, "ST_Touches")? && relate(a, b)?.is_touches())),
        ("crosses", of_operands!(|a, b| intersects(a, b, "ST_Crosses")? && relate(a, b)?.is_crosses())),
        ("overlaps", of_operands!(|a, b| intersects(a, b, "ST_Overlaps")? && relate(a, b)?.is_overlaps())),
        ("equals", of_operands!(|a, b| equals(a, b))),
    ];
    for (name, code) in all {
        declare_with_unindexed_variant(x, &format!("st_{name}({TWO_GEOMETRY_ARGUMENTS}) bool"), code);
    }
    x.function(
        &format!("st_disjoint({TWO_GEOMETRY_ARGUMENTS}) bool"),
        of_operands!(|a, b| !intersects(a, b, "ST_Disjoint")?),
    );
    for rule in ["", ", int4"] {
        x.function(
            &format!("st_relate({TWO_GEOMETRY_ARGUMENTS}{rule}) text"),
            of_operands!(|a, b, rule: Option<i32>| match rule {
                None | Some(1) => intersection_matrix_text(a, b),
                Some(2) => matrix_text_with_rule(a, b, |_| true),
                Some(3) => matrix_text_with_rule(a, b, |ends| ends > 1),
                Some(4) => matrix_text_with_rule(a, b, |ends| ends == 1),
                Some(rule) =>
                    Err(postgis_error(format!("the boundary node rule is {rule}, but must be from 1 to 4"))),
            }),
        );
    }
    x.function(
        &format!("st_relate({TWO_GEOMETRY_ARGUMENTS}, text) bool"),
        of_operands!(|a, b, pattern: &str| matrix_matches_pattern(
            &intersection_matrix_text(a, b)?,
            &pattern.to_uppercase()
        )),
    );
    x.function(
        "st_relatematch(text, text) bool",
        scalar!(|matrix: &str, pattern: &str| matrix_matches_pattern(matrix, pattern)),
    );
    declare_with_unindexed_variant(
        x,
        "st_linecrossingdirection(line1 geometry, line2 geometry) int4",
        scalar!(|a: Geometry, b: Geometry| crossing_direction(&a, &b)),
    );
}

/// Declares a function, and a variant with a leading underscore in its name that does not use an index.
pub fn declare_with_unindexed_variant(x: &mut ExtensionDefinition, signature: &str, code: ScalarFn) {
    x.function(signature, code);
    x.function(&format!("_{signature}"), code);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ContainmentTest {
    Covers,
    Contains,
    ContainsProperly,
}

fn intersects(a: GeometryArg, b: GeometryArg, function: &str) -> PgResult<bool> {
    a.stored.check_same_srid(&b.stored, function)?;
    if !a.stored.bounds().zip(b.stored.bounds()).is_some_and(|(a, b)| a.intersects(&b)) {
        return Ok(false);
    }
    match (a.stored.point(), b.stored.point()) {
        (Some(_), Some(_)) => Ok(true),
        (Some(at), None) => Ok(b.get_or_prepare()?.indexed.covers(at.into())),
        (None, Some(at)) => Ok(a.get_or_prepare()?.indexed.covers(at.into())),
        (None, None) => a.get_or_prepare()?.indexed.intersects(&b.get_or_prepare()?.indexed),
    }
}

fn test_containment(
    a: GeometryArg,
    b: GeometryArg,
    inclusion: ContainmentTest,
    function: &str,
) -> PgResult<bool> {
    a.stored.check_same_srid(&b.stored, function)?;
    if !a.stored.bounds().zip(b.stored.bounds()).is_some_and(|(a, b)| a.intersects(&b) && a.union(b) == a) {
        return Ok(false);
    }
    if let Some(answer) = test_area_containment(&*a.get_or_prepare()?, b, inclusion)? {
        return Ok(answer);
    }
    let matrix = relate(a, b)?;
    Ok(match inclusion {
        ContainmentTest::Covers => matrix.is_covers(),
        ContainmentTest::Contains => matrix.is_contains(),
        ContainmentTest::ContainsProperly => matrix.is_contains_properly(),
    })
}

/// A shortcut for testing whether `outer` covers, contains or properly contains `inner`. It gives an answer only if
/// `outer` is an area and no DE-9IM intersection matrix is needed.
fn test_area_containment(
    outer: &PreparedGeometry,
    inner: GeometryArg,
    inclusion: ContainmentTest,
) -> PgResult<Option<bool>> {
    let area = &outer.indexed;
    if outer.may_members_overlap || area.parts.polygons.is_empty() {
        return Ok(None);
    }
    if let Some(at) = inner.stored.point() {
        return Ok(Some(match inclusion {
            ContainmentTest::Covers => area.area_covers(at.into()),
            _ => area.locate_point(at.into()) == CoordPos::Inside,
        }));
    }
    let inner = &inner.get_or_prepare()?.indexed;
    if area.first_point_with_coverage(inner.parts.first_vertices(), false)?.is_some() {
        return Ok(Some(false));
    }
    if area.outlines_intersect(inner)? {
        let cannot = inclusion == ContainmentTest::ContainsProperly
            || area.first_point_with_coverage(inner.parts.coords().copied(), false)?.is_some();
        return Ok(cannot.then_some(false));
    }
    Ok(Some(inner.first_point_with_coverage(area.parts.first_vertices(), true)?.is_none()))
}

fn equals(a: GeometryArg, b: GeometryArg) -> PgResult<bool> {
    a.stored.check_same_srid(&b.stored, "ST_Equals")?;
    let is_same = a.stored.is_empty() || a.stored.bytes == b.stored.bytes;
    Ok(a.stored.bounds() == b.stored.bounds() && (is_same || relate(a, b)?.is_equal_topo()))
}

fn relate(a: GeometryArg, b: GeometryArg) -> PgResult<IntersectionMatrix> {
    let letters = relate::intersection_matrix(&*a.get_or_prepare()?, &*b.get_or_prepare()?)?;
    letters.parse().map_err(|_| PgError::internal("an intersection matrix is malformed"))
}

fn intersection_matrix_text(a: GeometryArg, b: GeometryArg) -> PgResult<String> {
    a.stored.check_same_srid(&b.stored, "ST_Relate")?;
    relate::intersection_matrix(&*a.get_or_prepare()?, &*b.get_or_prepare()?)
}

fn matrix_text_with_rule(a: GeometryArg, b: GeometryArg, rule: BoundaryRule) -> PgResult<String> {
    a.stored.check_same_srid(&b.stored, "ST_Relate")?;
    relate::matrix_with_boundary_rule(&*a.get_or_prepare()?, &*b.get_or_prepare()?, rule)
}

fn matrix_matches_pattern(matrix: &str, pattern: &str) -> PgResult<bool> {
    if let Some(wrong) = [matrix, pattern].iter().find(|text| text.len() != 9) {
        return Err(postgis_error(format!(
            "\"{wrong}\" does not have the nine letters of an intersection matrix"
        )));
    }
    require(
        matrix.chars().all(|letter| "TF012*tf".contains(letter)),
        "an intersection matrix has only the letters T, F, 0, 1, 2 and *",
    )?;
    let fits =
        |(is, wanted): (char, char)| wanted == '*' || wanted == is || (wanted == 'T' && is.is_ascii_digit());
    Ok(matrix.to_uppercase().chars().zip(pattern.chars()).all(fits))
}

/// Implements `ST_LineCrossingDirection`. The sign is negative for left and positive for right. The magnitude is 1 for
/// a single crossing. After several crossings, it is 2 if `b` ends on the opposite side of `a`, and the sign gives that
/// side. It is 3 if `b` ends on its starting side, and the sign gives the direction of the first crossing.
fn crossing_direction(a: &Geometry, b: &Geometry) -> PgResult<i32> {
    const ONLY_LINES_MESSAGE: &str = "ST_LineCrossingDirection takes only linestrings";
    a.check_same_srid(b, "ST_LineCrossingDirection")?;
    expect_line(a, ONLY_LINES_MESSAGE)?;
    let (crossed, mut crossings) = (IndexedShape::new(PlanarParts::from_shape(&a.shape)?), Vec::new());
    for (index, step) in to_line_string(expect_line(b, ONLY_LINES_MESSAGE)?).lines().enumerate() {
        interrupts::check()?;
        crossed.any_segment_in_window(bbox_from_corners(step.start, step.end), |own| {
            // A segment includes its start but not its end.
            let side_of_end = |of: Line, other: Line| orientation(of.start, of.end, other.end);
            let sides = [side_of_end(own.line, step), side_of_end(step, own.line)];
            if !sides.contains(&Orientation::Collinear) && own.line.intersects(&step) {
                crossings.push((
                    index,
                    own.index_in_path,
                    if sides[0] == Orientation::Clockwise { 1 } else { -1 },
                ));
            }
            false
        });
    }
    Ok(match crossings.iter().map(|crossing| crossing.2).sum() {
        balance if crossings.len() < 2 => balance,
        0 => crossings.iter().min().map_or(0, |first| 3 * first.2),
        balance @ (-1 | 1) => 2 * balance,
        _ => 0,
    })
}
