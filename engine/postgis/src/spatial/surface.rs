//! A geography on the unit sphere, with its bounding box, its shortest arc to another geography, and coverage tests.

use super::extent::{axis_ranges, interval_gap, partition_at_median};
use super::sphere::{AXIS_POINTS, Edge, Ring, TOLERANCE_RADIANS, Vector, edges};
use crate::calls::{count_steps_and_check_interrupts, interruptible, postgis_error};
use crate::model::{Coord, Shape};
use crate::stored::StoredGeometry;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::cached_for_statement;
use redoubt_functions::{Env, interrupts, memory};
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

/// The distance from an edge at which points on its two sides are tested, in radians.
const SIDE_TEST_OFFSET: f64 = 50.0 * TOLERANCE_RADIANS;
const EDGES_PER_LEAF: usize = 8;

type AxisRanges = [[f64; 2]; 3];

#[derive(Default)]
pub struct SphericalShape {
    /// The geography's points and lines, as unit vectors.
    paths: Vec<Vec<Vector>>,
    /// The polygons, each as its bounding box and its rings, with the shell first.
    polygons: Vec<(AxisRanges, Vec<Ring>)>,
    edge_tree: OnceCell<EdgeTreeNode>,
}

/// A node in a tree of bounding boxes over edges.
struct EdgeTreeNode {
    bbox: AxisRanges,
    edges: Vec<Edge>,
    children: Option<Box<[EdgeTreeNode; 2]>>,
}

/// A cache of the most recent geography passed in each argument position. In a scan or a join, the same value is
/// usually passed repeatedly.
#[derive(Default)]
struct SphericalShapeCache([RefCell<(Vec<u8>, Rc<SphericalShape>)>; 2]);

impl SphericalShape {
    pub fn new(shape: &Shape) -> SphericalShape {
        let mut surface = SphericalShape::default();
        for leaf in shape.leaves().filter(|leaf| !leaf.is_empty()) {
            let paths = leaf
                .paths()
                .filter(|path| !path.is_empty())
                .map(|path| path.iter().copied().map(Vector::from_lon_lat).collect());
            if let Shape::Polygon(_) | Shape::Triangle(_) = leaf {
                let rings = Vec::from_iter(paths.map(Ring::new));
                let outline =
                    rings.iter().flat_map(|ring| edges(&ring.points)).flat_map(Edge::extreme_points);
                let enclosed = AXIS_POINTS.into_iter().filter(|axis| rings[0].contains(*axis));
                surface.polygons.push((bbox_of_points(outline.chain(enclosed)), rings));
            } else {
                surface.paths.extend(paths);
            }
        }
        surface
    }

    /// Returns the spherical form of the geography in a function's argument at `position` 0 or 1, from the cache if
    /// possible.
    pub fn for_argument(
        env: &dyn Env,
        position: usize,
        value: StoredGeometry<'_>,
    ) -> PgResult<Rc<SphericalShape>> {
        let recent = cached_for_statement::<SphericalShapeCache>(env);
        let mut recent = recent.0[position].borrow_mut();
        if recent.0 != value.bytes {
            memory::check_allocation(12 * value.bytes.len())?;
            let shape = value.decode()?.shape;
            if shape.has_arc() {
                return Err(PgError::unsupported("a curve on the sphere"));
            }
            shape.paths().try_for_each(check_path)?;
            *recent = (value.bytes.to_vec(), SphericalShape::new(&shape).into());
        }
        Ok(recent.1.clone())
    }

    /// Returns the 3D bounding box.
    pub fn bbox(&self) -> AxisRanges {
        let of_paths = self.paths.iter().flat_map(|path| edges(path)).flat_map(Edge::extreme_points);
        bbox_of_points(of_paths.chain(self.polygons.iter().flat_map(|(sides, _)| box_corners(*sides))))
    }

    /// Returns the shortest arc between two geographies, in either direction. Returns `None` if its chord is longer
    /// than `limit`, or if either geography is empty.
    pub fn shortest_connecting_arc(&self, other: &SphericalShape, limit: f64) -> PgResult<Option<Edge>> {
        for (outer, inner) in [(self, other), (other, self)] {
            for path in inner.all_paths() {
                interrupts::check()?;
                if outer.encloses(path[0]) {
                    return Ok(Some(Edge(path[0], path[0])));
                }
            }
        }
        let (mut best, mut reach) = (None, limit + TOLERANCE_RADIANS);
        self.edge_tree().visit_nearby_edge_pairs(other.edge_tree(), &mut reach, &mut |a, b, reach| {
            let way = a.shortest_connecting_arc(b);
            if way.chord_length() <= TOLERANCE_RADIANS {
                (best, *reach) = (Some(Edge(way.0, way.0)), 0.0);
            } else if way.chord_length() < *reach {
                (best, *reach) = (Some(way), way.chord_length());
            }
        })?;
        Ok(best)
    }

    /// Whether no point of `other` lies outside this geography. Each edge of `other` is split where it meets this
    /// geography's outline. Each piece is then wholly inside or outside, so testing its midpoint is enough.
    pub fn covers(&self, other: &SphericalShape) -> PgResult<bool> {
        for edge in other.all_paths().flat_map(edges) {
            for piece in self.split_at_contacts(edge)? {
                let at = piece.midpoint();
                if !self.encloses(at) && self.contact_points(Edge(at, at))?.is_empty() {
                    return Ok(false);
                }
            }
        }
        // The outline of `other` is covered, but this surface may have a hole inside it.
        for edge in
            other.rings().chain(self.rings()).take_while(|_| !other.polygons.is_empty()).flat_map(edges)
        {
            interrupts::check()?;
            let Some(pole) = edge.great_circle_pole() else { continue };
            let beside = [SIDE_TEST_OFFSET, -SIDE_TEST_OFFSET].map(|by| edge.midpoint() + pole * by);
            if beside.into_iter().any(|at| other.encloses(at) && !self.encloses(at)) {
                return Ok(false);
            }
        }
        Ok(other.all_paths().next().is_some())
    }

    /// Splits an edge at the points where it touches this geography's outline.
    fn split_at_contacts(&self, edge: Edge) -> PgResult<Vec<Edge>> {
        let mut cuts = self.contact_points(edge)?;
        cuts.extend([edge.0, edge.1]);
        cuts.sort_by(|a, b| Edge(edge.0, *a).chord_length().total_cmp(&Edge(edge.0, *b).chord_length()));
        Ok(edges(&cuts).collect())
    }

    fn contact_points(&self, edge: Edge) -> PgResult<Vec<Vector>> {
        let mut found = Vec::new();
        self.edge_tree().visit_nearby_edge_pairs(
            &EdgeTreeNode::new(&mut [edge]),
            &mut (2.0 * TOLERANCE_RADIANS),
            &mut |a, b, _| {
                let ends = [(a.0, b), (a.1, b), (b.0, a), (b.1, a)]
                    .map(|(end, other)| Edge(end, other.nearest_point(end)));
                found.extend(
                    ends.iter()
                        .filter(|way| way.chord_length() <= TOLERANCE_RADIANS)
                        .map(|way| way.0)
                        .chain(a.crossing_point(b)),
                );
            },
        )?;
        Ok(found)
    }

    fn encloses(&self, at: Vector) -> bool {
        interruptible(&self.polygons).any(|(sides, rings)| {
            box_distance(*sides, at.0.map(|ordinate| [ordinate; 2])) <= TOLERANCE_RADIANS
                && rings[0].contains(at)
                && !rings[1..].iter().any(|hole| hole.contains(at))
        })
    }

    fn rings(&self) -> impl Iterator<Item = &[Vector]> {
        self.polygons.iter().flat_map(|(_, rings)| rings).map(|ring| &ring.points[..])
    }

    fn all_paths(&self) -> impl Iterator<Item = &[Vector]> {
        self.paths.iter().map(Vec::as_slice).chain(self.rings())
    }

    fn edge_tree(&self) -> &EdgeTreeNode {
        self.edge_tree
            .get_or_init(|| EdgeTreeNode::new(&mut Vec::from_iter(self.all_paths().flat_map(edges))))
    }
}

impl EdgeTreeNode {
    fn new(edges: &mut [Edge]) -> EdgeTreeNode {
        if edges.len() <= EDGES_PER_LEAF {
            return EdgeTreeNode {
                bbox: bbox_of_points(edges.iter().flat_map(|edge| edge.extreme_points())),
                edges: edges.to_vec(),
                children: None,
            };
        }
        count_steps_and_check_interrupts(edges.len());
        let half = partition_at_median(edges, |edge| (edge.0 + edge.1).0);
        let halves = <[_; 2]>::from(edges.split_at_mut(half)).map(EdgeTreeNode::new);
        EdgeTreeNode {
            bbox: bbox_of_points(halves.iter().flat_map(|half| box_corners(half.bbox))),
            edges: Vec::new(),
            children: Some(halves.into()),
        }
    }

    /// Visits the pairs of edges that may be closer than `reach`, a chord length that the visitor may reduce. The two
    /// edge trees are descended alternately, so the edges of a pair may be passed in either order.
    fn visit_nearby_edge_pairs(
        &self,
        other: &EdgeTreeNode,
        reach: &mut f64,
        visit: &mut dyn FnMut(Edge, Edge, &mut f64),
    ) -> PgResult<()> {
        let apart = |node: &EdgeTreeNode| box_distance(node.bbox, other.bbox);
        match self.children.as_deref() {
            _ if apart(self) >= *reach => Ok(()),
            Some([a, b]) => {
                let nearer_first = if apart(a) <= apart(b) { [a, b] } else { [b, a] };
                nearer_first
                    .into_iter()
                    .try_for_each(|half| other.visit_nearby_edge_pairs(half, reach, visit))
            }
            None if other.children.is_some() => other.visit_nearby_edge_pairs(self, reach, visit),
            None => {
                self.edges.iter().for_each(|a| other.edges.iter().for_each(|b| visit(*a, *b, reach)));
                interrupts::check()
            }
        }
    }
}

/// Returns an error if a path is not well defined: it has a non-finite coordinate, or an edge between antipodal points.
pub fn check_path(path: &[Coord]) -> PgResult<()> {
    if path.iter().any(|at| !(at.x + at.y).is_finite()) {
        return Err(postgis_error("a longitude or latitude is infinite or NaN"));
    }
    let is_antipodal = |ends: &[Coord]| {
        (ends[0].y + ends[1].y).abs() < 1e-9
            && Edge(Vector::from_lon_lat(ends[0]), Vector::from_lon_lat(ends[1])).is_antipodal()
    };
    if path.windows(2).any(is_antipodal) {
        Err(postgis_error("an edge joins two antipodes, so its course is not defined"))
    } else {
        Ok(())
    }
}

fn bbox_of_points(points: impl Iterator<Item = Vector>) -> AxisRanges {
    axis_ranges(points.map(|at| at.0))
}

fn box_corners(sides: AxisRanges) -> [Vector; 2] {
    [0, 1].map(|end| Vector(sides.map(|side| side[end])))
}

fn box_distance(a: AxisRanges, b: AxisRanges) -> f64 {
    Vector([0, 1, 2].map(|axis| interval_gap(a[axis], b[axis]))).length()
}
