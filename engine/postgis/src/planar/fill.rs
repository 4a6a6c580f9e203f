//! Polygons from noded rings, by `i_overlay`.
//!
//! `geo` calls the same library with 32-bit integers, which moves every vertex. Here it gets 60 bits and rings that are
//! noded already, so each vertex of the result is looked up and comes out as it went in.

use super::noding::{Nodes, node};
use super::segments::{Key, key, scale_to_bits};
use geo::{Coord, Line, LineString, Polygon};
use i_overlay::core::overlay::{ContourDirection, IntOverlayOptions, Overlay, ShapeType};
use i_overlay::i_float::int::point::IntPoint;
use redoubt_error::PgResult;
use rustc_hash::FxHashMap;

pub use i_overlay::core::fill_rule::FillRule;
pub use i_overlay::core::overlay_rule::OverlayRule;

const GRID_BITS: i32 = 60;

/// Where clockwise rings outnumber the others.
pub const CLOCKWISE: FillRule = FillRule::Negative;

/// Combines the area of the first `subjects` rings with that of the rest. Shells come out clockwise.
pub fn combine(rings: &[LineString], subjects: usize, rule: OverlayRule, fill: FillRule) -> Vec<Polygon> {
    let scale = scale_to_bits(rings, GRID_BITS);
    let options = IntOverlayOptions {
        preserve_input_collinear: true,
        output_direction: ContourDirection::Clockwise,
        preserve_output_collinear: true,
        min_output_area: 0,
        ogc: true,
    };
    let vertices = rings.iter().map(|ring| ring.0.len()).sum();
    let mut overlay = Overlay::<i64>::new_custom(vertices, options, Default::default());
    let restored = |x: i64, y: i64| Coord { x: x as f64 / scale, y: y as f64 / scale };
    let mut inexact = FxHashMap::default();
    for (index, ring) in rings.iter().enumerate() {
        let points = ring.coords().skip(1).map(|at| {
            let (x, y) = ((at.x * scale).round() as i64, (at.y * scale).round() as i64);
            if restored(x, y) != *at {
                inexact.insert((x, y), *at);
            }
            IntPoint::new(x, y)
        });
        overlay.add_path_iter(points, if index < subjects { ShapeType::Subject } else { ShapeType::Clip });
    }
    let coord = |at: &IntPoint<i64>| inexact.get(&(at.x, at.y)).copied().unwrap_or(restored(at.x, at.y));
    let shapes = overlay.overlay(rule, fill);
    let polygons = shapes.iter().filter_map(|parts| {
        let mut rings = parts.iter().map(|ring| ring.iter().map(coord).collect::<LineString>());
        Some(Polygon::new(rings.next()?, rings.collect()))
    });
    polygons.collect()
}

/// The area that rings enclose, however they cross.
pub fn enclosed(rings: &[LineString], fill: FillRule, start: Start) -> PgResult<Vec<Polygon>> {
    let rings = node(rings)?;
    let polygons = combine(&rings, rings.len(), OverlayRule::Subject, fill);
    Ok(in_input_order(polygons, &rings, &Nodes::of(&rings), start))
}

/// The vertex of its first edge at which a ring starts.
#[derive(Clone, Copy)]
pub enum Start {
    FirstVertex = 0,
    SecondVertex = 1,
}

/// Orders polygons, holes and vertices as PostGIS's answers have them: by the first edge of the input that a ring uses.
pub fn in_input_order(
    polygons: Vec<Polygon>,
    input: &[LineString],
    nodes: &Nodes,
    start: Start,
) -> Vec<Polygon> {
    let mut ranks: FxHashMap<(Key, Key), usize> = FxHashMap::default();
    for (rank, edge) in input.iter().flat_map(|ring| nodes.edges(ring)).enumerate() {
        let last = edge.len() - 1;
        ranks.entry((key(edge[0]), key(edge[1]))).or_insert(rank);
        ranks.entry((key(edge[last]), key(edge[last - 1]))).or_insert(rank);
    }
    let rotated = |mut ring: LineString| {
        let rank =
            |(index, line): (usize, Line)| Some((*ranks.get(&(key(line.start), key(line.end)))?, index));
        let (rank, index) = ring.lines().enumerate().filter_map(rank).min().unwrap_or((usize::MAX, 0));
        ring.0.pop();
        ring.0.rotate_left(index + start as usize);
        (rank, ring)
    };
    let ranked = polygons.into_iter().map(|polygon| {
        let (shell, holes) = polygon.into_inner();
        let (rank, shell) = rotated(shell);
        (rank, Polygon::new(shell, by_rank(holes.into_iter().map(rotated))))
    });
    by_rank(ranked)
}

fn by_rank<T>(items: impl Iterator<Item = (usize, T)>) -> Vec<T> {
    let mut items: Vec<_> = items.collect();
    items.sort_by_key(|item| item.0);
    items.into_iter().map(|item| item.1).collect()
}
