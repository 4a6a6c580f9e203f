//! The GiST operator class for `cube`, an R-tree.
//!
//! A key is one byte with the smallest number of dimensions among the values it covers, followed by the sides of their
//! bounding box. A query is one byte with the strategy number, followed by the operand.

use super::value::{Cube, DimensionExtent, Metric};
use redoubt_error::PgResult;
use redoubt_functions::extension::FromDatum;
use redoubt_functions::{DISTANCE_STRATEGY, Datum, Env, GistClass, InsertPenalty, Oid};

const OVERLAPS_STRATEGY: i16 = 3;
const EQUALS_STRATEGY: i16 = 6;
const CONTAINS_STRATEGY: i16 = 7;
const CONTAINED_BY_STRATEGY: i16 = 8;
const COORDINATE_STRATEGY: i16 = DISTANCE_STRATEGY;
const TAXICAB_STRATEGY: i16 = DISTANCE_STRATEGY + 1;
const EUCLIDEAN_STRATEGY: i16 = DISTANCE_STRATEGY + 2;
const CHEBYSHEV_STRATEGY: i16 = DISTANCE_STRATEGY + 3;

pub(super) const OPERATORS: &[(i16, &str, &str)] = &[
    (OVERLAPS_STRATEGY, "&&", "cube"),
    (EQUALS_STRATEGY, "=", "cube"),
    (CONTAINS_STRATEGY, "@>", "cube"),
    (CONTAINED_BY_STRATEGY, "<@", "cube"),
    (COORDINATE_STRATEGY, "~>", "int4"),
    (TAXICAB_STRATEGY, "<#>", "cube"),
    (EUCLIDEAN_STRATEGY, "<->", "cube"),
    (CHEBYSHEV_STRATEGY, "<=>", "cube"),
];

#[derive(Debug)]
pub(super) struct CubeGistClass;

impl GistClass for CubeGistClass {
    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        let mut cube = Cube::from_datum(value)?;
        for side in &mut cube.0 {
            *side = if side.has_nan() {
                DimensionExtent(f64::NEG_INFINITY, f64::INFINITY)
            } else {
                DimensionExtent(side.low(), side.high())
            };
        }
        encode_key(cube.0.len() as u8, cube, out);
        Ok(())
    }

    fn encode_query(&self, value: &Datum, strategy: i16, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        let operand = if strategy == COORDINATE_STRATEGY {
            Cube::from_point(&[value.as_int4()?.into()])
        } else {
            Cube::from_datum(value)?
        };
        encode_key(strategy as u8, operand, out);
        Ok(())
    }

    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], _: bool) -> bool {
        let ((dimensions, key), (_, query)) = (decode_key(key), decode_key(query));
        match strategy {
            OVERLAPS_STRATEGY => key.zip_sides(&query).all(|(a, b)| a.overlaps(b)),
            EQUALS_STRATEGY | CONTAINS_STRATEGY => key.contains(&query),
            // Containment ignores the dimensions that the value does not have, whatever the query's bounds are there.
            CONTAINED_BY_STRATEGY => {
                key.zip_sides(&query).take(dimensions.into()).all(|(a, b)| a.overlaps(b))
            }
            _ => true,
        }
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        let (a, b) = (decode_key(key), decode_key(other));
        key.clear();
        encode_key(a.0.min(b.0), a.1.union(&b.1), key);
    }

    /// Computes the GiST insertion penalty from side lengths rather than volume, because a volume is 0 if one dimension
    /// is flat and overflows if there are many dimensions.
    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        let [key, added] = [key, added].map(|key| Cube::sides_from_bytes(key.get(1..).unwrap_or_default()));
        let dimensions = key.len().max(added.len());
        let [key, added] = [key, added].map(|sides| sides.chain(std::iter::repeat(Default::default())));
        key.zip(added).take(dimensions).fold((0.0, 0.0), |(growth, size), (key, added)| {
            (
                growth + (key.0 - added.0).max(0.0) + (added.1 - key.1).max(0.0),
                size + (key.1 - key.0).max(0.0),
            )
        })
    }

    /// Splits at the median of the dimension in which the box centres are most widely spread.
    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        let cubes = Vec::from_iter(keys.iter().map(|key| decode_key(key).1));
        let centre = |cube: &Cube, at| cube.side_in_dimension(at).0.midpoint(cube.side_in_dimension(at).1);
        let spread = |at| {
            let centres = cubes.iter().map(|cube| centre(cube, at)).filter(|centre| centre.is_finite());
            centres.clone().fold(f64::MIN, f64::max) - centres.fold(f64::MAX, f64::min)
        };
        let dimensions = cubes.iter().map(|cube| cube.0.len()).max().unwrap_or(0);
        let widest = (0..dimensions).max_by(|a, b| spread(*a).total_cmp(&spread(*b))).unwrap_or(0);
        let mut order = Vec::from_iter(0..keys.len());
        order.sort_by(|a, b| centre(&cubes[*a], widest).total_cmp(&centre(&cubes[*b], widest)));
        let mut is_second = vec![false; keys.len()];
        order[keys.len() / 2..].iter().for_each(|at| is_second[*at] = true);
        is_second
    }

    fn has_distance(&self) -> bool {
        true
    }

    fn min_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        let ((_, key), (strategy, query)) = (decode_key(key), decode_key(query));
        let metric = match i16::from(strategy) {
            TAXICAB_STRATEGY => Metric::Taxicab,
            EUCLIDEAN_STRATEGY => Metric::Euclidean,
            CHEBYSHEV_STRATEGY => Metric::Chebyshev,
            _ => {
                let number = query.side_in_dimension(0).0;
                let side = key.side_in_dimension((number.abs() - 1.0) as usize / 2);
                return if number < 0.0 { -side.high() } else { side.low() };
            }
        };
        super::distance(metric, &key, &query)
    }

    fn stores_original_values(&self, _: Oid) -> bool {
        true
    }
}

fn encode_key(first: u8, cube: Cube, out: &mut Vec<u8>) {
    out.push(first);
    out.extend(cube.0.into_iter().flat_map(DimensionExtent::to_bytes));
}

fn decode_key(bytes: &[u8]) -> (u8, Cube) {
    let (first, sides) = bytes.split_first().unwrap_or((&0, &[]));
    (*first, Cube::from_bytes(sides))
}
