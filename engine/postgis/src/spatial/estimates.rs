//! The statistics that ANALYZE stores for a spatial column, and the selectivity estimates based on them.
//!
//! The sample is recursively split in half to form histogram cells, so cells are small where values are dense. The
//! stored statistics consist of the sample's bounding box (six numbers), followed by each [`HistogramCell`] (ten
//! numbers). Z and M of geometries are ignored.

use super::extent::{Extent, axis_ranges, greatest_axis, partition_at_median};
use super::spheroid::Spheroid;
use crate::boxes::{Bounds, BoxValue};
use crate::model::Coord;
use crate::scalar;
use redoubt_catalog::names::quote_identifier;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{ExtensionSymbol, Operand, SelectivityFn};
use redoubt_functions::{Datum, Env, RegKind, ScalarFn, interrupts};
use std::array::from_fn;

/// The selectivity used without statistics. It is low enough for the planner to choose an index.
const DEFAULT_SELECTIVITY: f64 = 1e-4;
/// The minimum selectivity. A sample cannot prove that no rows match.
const MIN_SELECTIVITY: f64 = 1e-7;
/// The maximum number of cells in a spatial histogram. It is limited because a join estimate compares all pairs of
/// cells.
const MAX_HISTOGRAM_CELLS: usize = 512;
const SUMMARY_HEADER_LEN: usize = 6;
/// The GiST operator classes whose keys start with X and Y.
const PLANAR_OPERATOR_CLASSES: [&str; 2] = [
    "postgis:gist_geometry_ops_2d_consistent(internal)",
    "postgis:gist_geometry_ops_nd_consistent(internal)",
];

#[derive(Clone, Copy, PartialEq)]
enum CoordinateSpace {
    Plane,
    Globe,
}

/// A histogram cell: a group of values whose centers are assumed to be uniformly distributed over a box.
struct HistogramCell {
    row_fraction: f64,
    /// For each axis: the minimum and the maximum center of the bounding boxes in this histogram cell, and half of the
    /// boxes' mean length.
    axis_statistics: [[f64; 3]; 3],
}

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.declare_function(
        "geometry_analyze(internal) bool",
        Some(ExtensionSymbol::Analyze(|values, target| {
            CoordinateSpace::Plane.build_histogram(values, target)
        })),
    );
    x.declare_function(
        "geography_analyze(internal) bool",
        Some(ExtensionSymbol::Analyze(|values, target| {
            CoordinateSpace::Globe.build_histogram(values, target)
        })),
    );
    let in_plane: SelectivityFn = |operands, distance| CoordinateSpace::Plane.selectivity(operands, distance);
    let on_globe: SelectivityFn = |operands, meters| {
        CoordinateSpace::Globe.selectivity(operands, meters / Spheroid::WGS84.mean_radius())
    };
    for (name, code) in [("geometry", in_plane), ("geography", on_globe)] {
        x.declare_function(
            &format!("{name}_sel(internal, oid, internal, int4) float8"),
            Some(ExtensionSymbol::Selectivity(code)),
        );
        x.declare_function(
            &format!("{name}_joinsel(internal, oid, internal, int2) float8"),
            Some(ExtensionSymbol::Selectivity(code)),
        );
    }
    let in_schema: ScalarFn =
        scalar!(ctx, |schema: &str, table: &str, column: &str, parent_only: Option<bool>| {
            estimated_extent(ctx.env, &[schema, table], column, parent_only != Some(true))
        });
    x.function("st_estimatedextent(text, text, text, bool) box2d", in_schema).stable();
    x.function("st_estimatedextent(text, text, text) box2d", in_schema).stable();
    x.function(
        "st_estimatedextent(text, text) box2d",
        scalar!(ctx, |table: &str, column: &str| estimated_extent(ctx.env, &[table], column, true)),
    )
    .stable();
}

impl CoordinateSpace {
    fn extent(self, value: &Datum) -> PgResult<Option<Extent<3>>> {
        let extent = match self {
            CoordinateSpace::Plane => {
                Extent::from_geometry(value).map(|Extent([x, y])| Extent([x, y, [0.0; 2]]))?
            }
            CoordinateSpace::Globe => Extent::from_geography(value)?,
        };
        Ok((!extent.is_empty()).then_some(extent))
    }

    fn build_histogram(self, values: &[&Datum], target: usize) -> PgResult<Vec<f32>> {
        let (mut extents, mut around) = (Vec::new(), Extent::EMPTY);
        for value in values {
            interrupts::check()?;
            extents.extend(self.extent(value)?);
            around = around.union(CoordinateSpace::Plane.extent(value)?.unwrap_or(Extent::EMPTY));
        }
        let (mut numbers, most) =
            (around.0.as_flattened().to_vec(), extents.len().div_ceil(target.clamp(1, MAX_HISTOGRAM_CELLS)));
        let mut parts = vec![&mut extents[..]];
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            if part.len() > most {
                let half = partition_at_median(part, |extent| extent.center());
                parts.extend(<[_; 2]>::from(part.split_at_mut(half)));
            } else {
                let cell = HistogramCell::from_extents(part, values.len());
                numbers.extend(
                    [cell.row_fraction]
                        .iter()
                        .chain(cell.axis_statistics.as_flattened())
                        .map(|number| *number as f32),
                );
            }
        }
        Ok(numbers)
    }

    fn histogram_cells(self, operand: Operand<'_>) -> PgResult<Option<Vec<HistogramCell>>> {
        Ok(match operand {
            Operand::Value(value) => Some(Vec::from_iter(
                self.extent(value)?.map(|extent| HistogramCell::from_extents(&[extent], 1)),
            )),
            Operand::ColumnStatistics(numbers) => numbers
                .get(SUMMARY_HEADER_LEN..)
                .map(|cells| cells.as_chunks().0.iter().map(HistogramCell::read).collect()),
            Operand::Unknown => None,
        })
    }

    /// Estimates the fraction of operand pairs whose bounding boxes are within `distance` of each other.
    fn selectivity(self, [a, b]: [Operand<'_>; 2], distance: f64) -> PgResult<f64> {
        let Some((left, right)) = self.histogram_cells(a)?.zip(self.histogram_cells(b)?) else {
            return Ok(DEFAULT_SELECTIVITY);
        };
        let mut sum = 0.0;
        for (a, b) in left.iter().flat_map(|a| right.iter().map(move |b| (a, b))) {
            let on_axis =
                |axis: usize| overlap_probability(a.axis_statistics[axis], b.axis_statistics[axis], distance);
            if (0..3).all(|axis| on_axis(axis) > 0.0) {
                // On the surface of the sphere, two ordinates determine the third.
                let upward = if self == CoordinateSpace::Globe {
                    greatest_axis(a.axis_statistics.map(|[low, high, _]| low + high))
                } else {
                    2
                };
                sum +=
                    a.row_fraction * b.row_fraction * on_axis((upward + 1) % 3) * on_axis((upward + 2) % 3);
            }
        }
        Ok(sum.max(MIN_SELECTIVITY))
    }
}

impl HistogramCell {
    fn from_extents(extents: &[Extent<3>], sampled: usize) -> HistogramCell {
        let (centers, count) =
            (axis_ranges(extents.iter().map(|extent| extent.center())), extents.len() as f64);
        let half_length =
            |axis: usize| extents.iter().map(|extent| extent.lengths()[axis]).sum::<f64>() / count / 2.0;
        HistogramCell {
            row_fraction: count / sampled as f64,
            axis_statistics: from_fn(|axis| [centers[axis][0], centers[axis][1], half_length(axis)]),
        }
    }

    fn read([share, axes @ ..]: &[f32; 10]) -> HistogramCell {
        HistogramCell {
            row_fraction: f64::from(*share),
            axis_statistics: from_fn(|axis| from_fn(|at| axes[3 * axis + at].into())),
        }
    }
}

/// Returns the probability that values from two histogram cells are within `distance` of each other on one axis.
fn overlap_probability(a: [f64; 3], b: [f64; 3], distance: f64) -> f64 {
    let reach = a[2] + b[2] + distance;
    if a[0] - b[1] > reach || b[0] - a[1] > reach {
        return 0.0;
    }
    let (wide, narrow) = if a[1] - a[0] < b[1] - b[0] { (b, a) } else { (a, b) };
    if wide[1] == wide[0] {
        return 1.0;
    }
    let around =
        |at: f64| ((at + reach).min(wide[1]) - (at - reach).max(wide[0])).max(0.0) / (wide[1] - wide[0]);
    [0.125, 0.375, 0.625, 0.875]
        .iter()
        .map(|part| around(narrow[0] + part * (narrow[1] - narrow[0])) / 4.0)
        .sum()
}

/// Implements `ST_EstimatedExtent`. Returns the bounding box of a spatial index on the column if there is one.
/// Otherwise returns the sample's bounding box, expanded by 0.5% on each side to allow for rows that were not sampled.
fn estimated_extent(
    env: &dyn Env,
    names: &[&str],
    column: &str,
    inherited: bool,
) -> PgResult<Option<BoxValue>> {
    let name = Vec::from_iter(names.iter().map(|name| quote_identifier(name))).join(".");
    let table = env
        .reg_lookup(RegKind::Class, &name)?
        .ok_or_else(|| env.reg_not_found_error(RegKind::Class, &name))?;
    let indexed = env
        .column_gist_key(table, column, inherited, &PLANAR_OPERATOR_CLASSES)?
        .map(|key| Extent::<2>::read(&key));
    if let Some(Extent([x, y])) = indexed.filter(|extent| !extent.is_empty()) {
        let [min, max] = [0, 1].map(|end| Coord::xy(x[end].into(), y[end].into()));
        return Ok(Some(BoxValue::box2d(Bounds { min, max })));
    }
    match env.column_statistics_summary(table, column, inherited)?.as_deref() {
        Some(&[left, right, bottom, top, ..]) if left <= right => {
            let (min, max) = (Coord::xy(left.into(), bottom.into()), Coord::xy(right.into(), top.into()));
            let wider = Bounds { min, max }.expanded(max.zip_with(min, |high, low| (high - low) * 0.005));
            let [min, max] = [wider.min, wider.max].map(|at| at.zip_with(at, |own, _| f64::from(own as f32)));
            Ok(Some(BoxValue::box2d(Bounds { min, max })))
        }
        _ => {
            let message =
                format!("ANALYZE has recorded no extent of \"{}.{column}\"", names[names.len() - 1]);
            env.send_notice(PgError::new(code::WARNING, message).with_severity(Severity::Warning));
            Ok(None)
        }
    }
}
