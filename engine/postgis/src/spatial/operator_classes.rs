//! The operator classes: GiST R-trees over [`Extent`]s, which also back the SP-GiST and BRIN classes.
//!
//! A key is the minimum and maximum on each axis, as little-endian `real`s.

use super::extent::{Extent, greatest_axis, partition_at_median};
use super::operators::{BOX_OPERATORS, OVERLAPS_STRATEGY, could_any_box_inside_match, evaluate_box_operator};
use super::spheroid::Spheroid;
use crate::stored::StoredGeometry;
use redoubt_catalog::{BRIN, GIST, SPGIST};
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{ExtensionSymbol, FromDatum};
use redoubt_functions::{Datum, Env, GistClass, InsertPenalty, Oid, curve};

const DISTANCE_STRATEGY: i16 = 13;
const BOX_DISTANCE_STRATEGY: i16 = 14;
const TRAJECTORY_DISTANCE_STRATEGY: i16 = 20;
/// A factor slightly below 1, by which an index's distance estimate is multiplied so that it stays below the exact
/// distance despite rounding errors.
const DISTANCE_UNDERESTIMATE_FACTOR: f64 = 1.0 - 1e-9;

#[derive(Debug)]
struct RTreeClass<const N: usize> {
    compute_extent: fn(&Datum) -> PgResult<Extent<N>>,
    is_geography: bool,
    /// The distance operators, as (strategy number, operator, function).
    distance_operators: &'static [(i16, &'static str, &'static str)],
}

static XY_CLASS: RTreeClass<2> = RTreeClass {
    compute_extent: Extent::from_geometry,
    is_geography: false,
    distance_operators: &[
        (DISTANCE_STRATEGY, "<->", "geometry_distance_centroid"),
        (BOX_DISTANCE_STRATEGY, "<#>", "geometry_distance_box"),
    ],
};
static XYZ_CLASS: RTreeClass<3> =
    RTreeClass { compute_extent: Extent::from_geometry, is_geography: false, distance_operators: &[] };
static XYZM_CLASS: RTreeClass<4> = RTreeClass {
    compute_extent: Extent::from_geometry,
    is_geography: false,
    distance_operators: &[
        (DISTANCE_STRATEGY, "<<->>", "geometry_distance_centroid_nd"),
        (TRAJECTORY_DISTANCE_STRATEGY, "|=|", "geometry_distance_cpa"),
    ],
};
static GEOGRAPHY_CLASS: RTreeClass<3> = RTreeClass {
    compute_extent: Extent::from_geography,
    is_geography: true,
    distance_operators: &[(DISTANCE_STRATEGY, "<->", "geography_distance_knn")],
};

pub fn define_objects(x: &mut ExtensionDefinition) {
    XY_CLASS.define_objects(x, GIST, "gist_geometry_ops_2d");
    XY_CLASS.define_objects(x, SPGIST, "spgist_geometry_ops_2d");
    XY_CLASS.define_objects(x, BRIN, "brin_geometry_inclusion_ops_2d");
    XYZ_CLASS.define_objects(x, SPGIST, "spgist_geometry_ops_3d");
    XYZM_CLASS.define_objects(x, GIST, "gist_geometry_ops_nd");
    XYZM_CLASS.define_objects(x, SPGIST, "spgist_geometry_ops_nd");
    XYZM_CLASS.define_objects(x, BRIN, "brin_geometry_inclusion_ops_3d");
    XYZM_CLASS.define_objects(x, BRIN, "brin_geometry_inclusion_ops_4d");
    GEOGRAPHY_CLASS.define_objects(x, GIST, "gist_geography_ops");
    GEOGRAPHY_CLASS.define_objects(x, SPGIST, "spgist_geography_ops_nd");
    GEOGRAPHY_CLASS.define_objects(x, BRIN, "brin_geography_inclusion_ops");
}

impl<const N: usize> RTreeClass<N> {
    fn define_objects(&'static self, x: &mut ExtensionDefinition, method: Oid, name: &str) {
        let (support, type_name) =
            (format!("{name}_consistent"), if self.is_geography { "geography" } else { "geometry" });
        x.declare_function(&format!("{support}(internal) bool"), Some(ExtensionSymbol::Gist(self)));
        let class = x.operator_class(name, method, type_name, vec![(1, support)]);
        class.is_default = N == 2 || self.is_geography;
        if self.is_geography {
            class.operators.push((OVERLAPS_STRATEGY, "&&", type_name));
        } else {
            let own = BOX_OPERATORS.iter().filter(|operator| operator.axis_count == N);
            class.operators.extend(own.map(|operator| (operator.strategy, operator.name, type_name)));
        }
        if method != BRIN {
            class.operators.extend(
                self.distance_operators.iter().map(|&(strategy, name, _)| (strategy, name, type_name)),
            );
        }
    }
}

impl<const N: usize> GistClass for RTreeClass<N> {
    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        (self.compute_extent)(value).map(|extent| extent.write(out))
    }

    /// Encodes a query as an index key. For a distance strategy, the key is followed by the sphere's radius or by the
    /// number of axes to measure.
    fn encode_query(&self, value: &Datum, strategy: i16, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        self.compress(value, out)?;
        match strategy {
            DISTANCE_STRATEGY if self.is_geography => out.extend(
                Spheroid::for_srid(env, StoredGeometry::from_datum(value)?.srid)?.mean_radius().to_le_bytes(),
            ),
            DISTANCE_STRATEGY | BOX_DISTANCE_STRATEGY => out.push(N as u8),
            TRAJECTORY_DISTANCE_STRATEGY => out.push(2),
            _ => {}
        }
        Ok(())
    }

    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], is_leaf: bool) -> bool {
        let (key, query) = (Extent::<N>::read(key), Extent::read(query));
        if is_leaf {
            evaluate_box_operator(key, strategy, query)
        } else {
            could_any_box_inside_match(key, strategy, query)
        }
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        let both = Extent::<N>::read(key).union(Extent::read(other));
        key.clear();
        both.write(key);
    }

    /// Computes the GiST insertion penalty from side lengths rather than volume, because the volume is 0 if any side
    /// has length 0. Empty values are kept in separate subtrees from non-empty ones.
    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        let (key, added) = (Extent::<N>::read(key), Extent::read(added));
        let [before, after] =
            [key, key.union(added)].map(|extent| extent.lengths().iter().sum::<f64>().powi(2));
        (if key.is_empty() == added.is_empty() { (after - before).abs() } else { f64::MAX }, before)
    }

    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        let mut centers = Vec::from_iter(keys.iter().map(|key| Extent::<N>::read(key).center()).enumerate());
        let (half, mut is_second) =
            (partition_at_median(&mut centers, |(_, center)| *center), vec![false; keys.len()]);
        centers[half..].iter().for_each(|(at, _)| is_second[*at] = true);
        is_second
    }

    fn distance_strategy(&self, function: &str) -> Option<i16> {
        self.distance_operators.iter().find(|(.., own)| *own == function).map(|(strategy, ..)| *strategy)
    }

    fn min_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        let over = |axes| Extent::<N>::read(key).distance(Extent::read(query), axes);
        DISTANCE_UNDERESTIMATE_FACTOR
            * match query.last_chunk::<8>() {
                Some(radius) if self.is_geography => {
                    2.0 * (over(N) / 2.0).min(1.0).asin() * f64::from_le_bytes(*radius)
                }
                Some([.., axes]) => over(usize::from(*axes)),
                None => 0.0,
            }
    }

    fn has_space_filling_curve(&self) -> bool {
        true
    }

    fn write_curve_position(&self, key: &[u8], out: &mut Vec<u8>) {
        if self.is_geography { write_spherical_position(key, out) } else { write_planar_position(key, out) }
    }
}

/// Appends a geometry key's position on a space-filling curve. Empty values come last.
fn write_planar_position(key: &[u8], out: &mut Vec<u8>) {
    let extent = Extent::<2>::read(key);
    if extent.is_empty() { out.push(u8::MAX) } else { curve::write_planar_position(extent.center(), out) }
}

/// Appends a geography key's position on a space-filling curve. There is one curve for each face of the cube around the
/// sphere.
fn write_spherical_position(key: &[u8], out: &mut Vec<u8>) {
    let center = Extent::<3>::read(key).center();
    let axis = greatest_axis(center);
    curve::write_position_in_square(
        axis as u8 + 3 * u8::from(center[axis] < 0.0),
        [1, 2].map(|next| center[(axis + next) % 3] / center[axis]),
        out,
    );
}
