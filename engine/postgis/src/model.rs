//! The in-memory representation of a geometry. Unlike the types of the `geo` crate, it supports Z and M, curves,
//! surfaces and empty points.

use crate::boxes::Bounds;
use crate::calls::{count_steps_and_check_interrupts, interruptible, postgis_error};
use redoubt_error::{PgError, PgResult, code};

/// The maximum nesting depth of collections. All parsers and the stored format enforce it, so other code can safely
/// recurse.
pub const MAX_NESTING_DEPTH: usize = 200;
/// The SRID for longitude and latitude on WGS 84.
pub const WGS84_SRID: i32 = 4326;
/// The largest valid SRID.
pub const MAX_SRID: i32 = 999_999;

/// A position. Z and M are 0 if the geometry does not have them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[allow(missing_docs)]
pub struct Coord {
    pub x: f64,
    pub y: f64,
    pub z: f64,
    pub m: f64,
}

/// Which of the optional ordinates, Z and M, a geometry has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Dims {
    pub has_z: bool,
    pub has_m: bool,
}

/// A geometry type. The discriminant is the type's number in type modifiers and stored values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Kind {
    Point = 1,
    LineString,
    Polygon,
    MultiPoint,
    MultiLineString,
    MultiPolygon,
    GeometryCollection,
    CircularString,
    CompoundCurve,
    CurvePolygon,
    MultiCurve,
    MultiSurface,
    PolyhedralSurface,
    Triangle,
    Tin,
}

/// A geometry's positions and structure, without its SRID and dimensions.
#[derive(Clone, Debug, PartialEq)]
pub enum Shape {
    /// A point, or `None` for an empty point.
    Point(Option<Coord>),
    /// A line made of straight segments.
    LineString(Vec<Coord>),
    /// A sequence of arcs, each through three positions. The last position of one arc is the first of the next.
    CircularString(Vec<Coord>),
    /// A triangle, as a closed ring of four positions.
    Triangle(Vec<Coord>),
    /// A polygon, as closed rings: the shell first, then the holes.
    Polygon(Vec<Vec<Coord>>),
    /// A shape of any other geometry type. The members of a compound curve are its sections, and those of a curve
    /// polygon are its rings.
    Collection(Kind, Vec<Shape>),
}

/// A value of `geometry` or `geography`.
#[derive(Clone, Debug, PartialEq)]
pub struct Geometry {
    /// The ID of the spatial reference system, or 0 if it is unknown.
    pub srid: i32,
    /// Whether the positions have Z and M.
    pub dims: Dims,
    /// The geometry's positions and structure.
    pub shape: Shape,
}

impl Coord {
    /// Creates a 2D position.
    pub const fn xy(x: f64, y: f64) -> Coord {
        Coord { x, y, z: 0.0, m: 0.0 }
    }

    /// Whether two positions have the same X and Y.
    pub fn same_xy(self, other: Coord) -> bool {
        self.x == other.x && self.y == other.y
    }

    /// Returns X and Y, followed by Z and M if `dims` includes them.
    pub fn ordinates(self, dims: Dims) -> impl Iterator<Item = f64> {
        [self.x, self.y, if dims.has_z { self.z } else { self.m }, self.m].into_iter().take(dims.count())
    }

    /// Builds a position from X and Y, followed by Z and M if `dims` includes them. This is the inverse of
    /// [`Coord::ordinates`].
    pub fn from_ordinates(dims: Dims, ordinates: impl IntoIterator<Item = f64>) -> Coord {
        let mut ordinates = ordinates.into_iter();
        let mut next = |is_there: bool| if is_there { ordinates.next().unwrap_or(0.0) } else { 0.0 };
        Coord { x: next(true), y: next(true), z: next(dims.has_z), m: next(dims.has_m) }
    }

    /// Combines each ordinate with the corresponding ordinate of `other`, using `f`.
    pub fn zip_with(self, other: Coord, f: impl Fn(f64, f64) -> f64) -> Coord {
        Coord { x: f(self.x, other.x), y: f(self.y, other.y), z: f(self.z, other.z), m: f(self.m, other.m) }
    }
}

impl From<Coord> for geo::Coord {
    fn from(Coord { x, y, .. }: Coord) -> Self {
        geo::Coord { x, y }
    }
}

impl From<geo::Coord> for Coord {
    fn from(geo::Coord { x, y }: geo::Coord) -> Self {
        Coord::xy(x, y)
    }
}

#[allow(missing_docs)]
impl Dims {
    pub const XY: Dims = Dims { has_z: false, has_m: false };
    pub const XYZ: Dims = Dims { has_z: true, has_m: false };
    pub const XYM: Dims = Dims { has_z: false, has_m: true };
    pub const XYZM: Dims = Dims { has_z: true, has_m: true };

    /// Returns the number of ordinates per position, from 2 to 4.
    pub fn count(self) -> usize {
        2 + usize::from(self.has_z) + usize::from(self.has_m)
    }

    /// Returns the dimensions that are present in either operand.
    pub fn union(self, other: Dims) -> Dims {
        Dims { has_z: self.has_z || other.has_z, has_m: self.has_m || other.has_m }
    }

    /// Returns the dimensions as bit flags: 2 for Z, plus 1 for M.
    pub fn flags(self) -> u8 {
        u8::from(self.has_z) << 1 | u8::from(self.has_m)
    }

    pub fn from_flags(flags: u8) -> Dims {
        Dims { has_z: flags & 2 != 0, has_m: flags & 1 != 0 }
    }

    /// Returns the suffix for a geometry type's name: `Z`, `M`, `ZM` or nothing.
    pub fn suffix(self) -> &'static str {
        ["", "M", "Z", "ZM"][usize::from(self.flags())]
    }
}

impl Kind {
    /// All geometry types with their names, in numeric order.
    pub const ALL: [(Kind, &str); 15] = [
        (Kind::Point, "Point"),
        (Kind::LineString, "LineString"),
        (Kind::Polygon, "Polygon"),
        (Kind::MultiPoint, "MultiPoint"),
        (Kind::MultiLineString, "MultiLineString"),
        (Kind::MultiPolygon, "MultiPolygon"),
        (Kind::GeometryCollection, "GeometryCollection"),
        (Kind::CircularString, "CircularString"),
        (Kind::CompoundCurve, "CompoundCurve"),
        (Kind::CurvePolygon, "CurvePolygon"),
        (Kind::MultiCurve, "MultiCurve"),
        (Kind::MultiSurface, "MultiSurface"),
        (Kind::PolyhedralSurface, "PolyhedralSurface"),
        (Kind::Triangle, "Triangle"),
        (Kind::Tin, "Tin"),
    ];

    /// Returns the geometry type with this number. It is the inverse of `as u8`.
    pub fn from_number(number: u8) -> Option<Kind> {
        Some(Kind::ALL.get(usize::from(number).checked_sub(1)?)?.0)
    }

    /// Returns the type's name as it appears in messages, such as `MultiPoint`.
    pub fn name(self) -> &'static str {
        Kind::ALL[self as usize - 1].1
    }

    /// Returns the most specific collection type that can contain several shapes of this type.
    pub fn collection_kind(self) -> Kind {
        match self {
            Kind::Point => Kind::MultiPoint,
            Kind::LineString => Kind::MultiLineString,
            Kind::Polygon => Kind::MultiPolygon,
            Kind::CircularString | Kind::CompoundCurve => Kind::MultiCurve,
            Kind::CurvePolygon => Kind::MultiSurface,
            Kind::Triangle => Kind::Tin,
            _ => Kind::GeometryCollection,
        }
    }

    /// Returns the default member type of a collection, which is the one that WKT writes without a type name.
    pub fn default_member_kind(self) -> Option<Kind> {
        match self {
            Kind::MultiPoint => Some(Kind::Point),
            Kind::MultiLineString | Kind::CompoundCurve | Kind::CurvePolygon | Kind::MultiCurve => {
                Some(Kind::LineString)
            }
            Kind::MultiPolygon | Kind::MultiSurface | Kind::PolyhedralSurface => Some(Kind::Polygon),
            Kind::Tin => Some(Kind::Triangle),
            _ => None,
        }
    }

    /// Whether a collection of this type can contain a member of the type `member`.
    pub fn can_contain(self, member: Kind) -> bool {
        self.default_member_kind() == Some(member)
            || matches!(
                (self, member),
                (Kind::GeometryCollection, _)
                    | (Kind::CompoundCurve, Kind::CircularString)
                    | (Kind::CurvePolygon | Kind::MultiCurve, Kind::CircularString | Kind::CompoundCurve)
                    | (Kind::MultiSurface, Kind::CurvePolygon)
            )
    }
}

impl Shape {
    /// Creates an empty shape of the given type.
    pub fn empty(kind: Kind) -> Shape {
        match kind {
            Kind::Point => Shape::Point(None),
            Kind::LineString => Shape::LineString(Vec::new()),
            Kind::CircularString => Shape::CircularString(Vec::new()),
            Kind::Triangle => Shape::Triangle(Vec::new()),
            Kind::Polygon => Shape::Polygon(Vec::new()),
            _ => Shape::Collection(kind, Vec::new()),
        }
    }

    /// Builds a collection of the most specific type that can contain `members`.
    pub fn collection_from_members(members: Vec<Shape>) -> Shape {
        let shared =
            members.first().map(Shape::kind).filter(|kind| members.iter().all(|one| one.kind() == *kind));
        Shape::Collection(shared.map_or(Kind::GeometryCollection, Kind::collection_kind), members)
    }

    /// Returns the shape's geometry type.
    pub fn kind(&self) -> Kind {
        match self {
            Shape::Point(_) => Kind::Point,
            Shape::LineString(_) => Kind::LineString,
            Shape::CircularString(_) => Kind::CircularString,
            Shape::Triangle(_) => Kind::Triangle,
            Shape::Polygon(_) => Kind::Polygon,
            Shape::Collection(kind, _) => *kind,
        }
    }

    /// Whether the shape is empty, meaning that it contains no points.
    pub fn is_empty(&self) -> bool {
        count_steps_and_check_interrupts(1);
        match self {
            Shape::Collection(_, members) => members.iter().all(Shape::is_empty),
            Shape::Point(point) => point.is_none(),
            Shape::LineString(path) | Shape::CircularString(path) | Shape::Triangle(path) => path.is_empty(),
            Shape::Polygon(rings) => rings.first().is_none_or(Vec::is_empty),
        }
    }

    /// Returns the members of a collection, or an empty slice for any other shape.
    pub fn members(&self) -> &[Shape] {
        if let Shape::Collection(_, members) = self { members } else { &[] }
    }

    /// Splits the shape into its individual points, curves and surfaces. Unlike with [`Shape::leaves`], compound curves
    /// and curve polygons are not split.
    pub fn into_parts(self) -> Vec<Shape> {
        count_steps_and_check_interrupts(1);
        match self {
            Shape::Collection(kind, members) if kind.collection_kind() == Kind::GeometryCollection => {
                members.into_iter().flat_map(Shape::into_parts).collect()
            }
            _ => vec![self],
        }
    }

    /// Returns the first geometry type in the shape that is neither one of the seven simple feature types nor in
    /// `also`.
    pub fn find_unsupported_kind(&self, also: &[Kind]) -> Option<Kind> {
        count_steps_and_check_interrupts(1);
        let own = Some(self.kind()).filter(|kind| *kind > Kind::GeometryCollection && !also.contains(kind));
        own.or_else(|| self.members().iter().find_map(|member| member.find_unsupported_kind(also)))
    }

    /// Iterates over the non-collection shapes at any depth. A shape that is not a collection yields itself.
    pub fn leaves(&self) -> impl Iterator<Item = &Shape> {
        let (mut current, mut outer) = (std::slice::from_ref(self).iter(), Vec::new());
        std::iter::from_fn(move || {
            loop {
                count_steps_and_check_interrupts(1);
                match current.next() {
                    Some(Shape::Collection(_, members)) => {
                        outer.push(std::mem::replace(&mut current, members.iter()))
                    }
                    Some(leaf) => return Some(leaf),
                    None => current = outer.pop()?,
                }
            }
        })
    }

    /// Applies `edit` to each shape that [`Shape::leaves`] would return.
    pub fn edit_leaves(&mut self, edit: &mut dyn FnMut(&mut Shape)) {
        count_steps_and_check_interrupts(1);
        match self {
            Shape::Collection(_, members) => members.iter_mut().for_each(|member| member.edit_leaves(edit)),
            leaf => edit(leaf),
        }
    }

    /// Iterates over the position lists of all points, lines and rings.
    pub fn paths(&self) -> impl Iterator<Item = &[Coord]> {
        self.leaves().flat_map(|leaf| {
            let (path, rings): (Option<&[Coord]>, &[Vec<Coord>]) = match leaf {
                Shape::Point(point) => (Some(point.as_slice()), &[]),
                Shape::LineString(path) | Shape::CircularString(path) | Shape::Triangle(path) => {
                    (Some(path), &[])
                }
                Shape::Polygon(rings) => (None, rings),
                Shape::Collection(..) => (None, &[]),
            };
            path.into_iter()
                .chain(rings.iter().map(Vec::as_slice))
                .inspect(|path| count_steps_and_check_interrupts(path.len()))
        })
    }

    /// Applies `edit` to each position list that [`Shape::paths`] would return.
    pub fn edit_paths(&mut self, mut edit: impl FnMut(&mut [Coord])) {
        self.edit_leaves(&mut |leaf| match leaf {
            Shape::Point(point) => edit(point.as_mut_slice()),
            Shape::LineString(path) | Shape::CircularString(path) | Shape::Triangle(path) => edit(path),
            Shape::Polygon(rings) => rings.iter_mut().for_each(|ring| edit(ring)),
            Shape::Collection(..) => {}
        });
    }

    /// Iterates over all positions in order.
    pub fn coords(&self) -> impl Iterator<Item = Coord> {
        self.paths()
            .flat_map(|path| path.chunks(1024))
            .inspect(|run| count_steps_and_check_interrupts(run.len()))
            .flatten()
            .copied()
    }

    /// Applies `edit` to each position.
    pub fn edit_coords(&mut self, mut edit: impl FnMut(&mut Coord)) {
        self.edit_paths(|path| interruptible(path).for_each(&mut edit));
    }

    /// Whether the shape contains a circular string.
    pub fn has_arc(&self) -> bool {
        self.leaves().any(|leaf| leaf.kind() == Kind::CircularString)
    }

    /// Returns the bounding box, including the extent of arcs, or `None` if the shape is empty.
    pub fn bounds(&self) -> Option<Bounds> {
        if let Shape::Point(at) = self {
            return at.map(Bounds::from_coord);
        }
        let of_leaf = |leaf: &Shape| match leaf {
            Shape::CircularString(path) if path.len() > 2 => path
                .windows(3)
                .step_by(2)
                .map(|arc| Bounds::from_arc([arc[0], arc[1], arc[2]]))
                .reduce(Bounds::union),
            _ => leaf.paths().next()?.iter().copied().map(Bounds::from_coord).reduce(Bounds::union),
        };
        self.leaves().filter_map(of_leaf).reduce(Bounds::union)
    }
}

impl Geometry {
    /// Creates a 2D point.
    pub fn point(srid: i32, x: f64, y: f64) -> Geometry {
        Geometry { srid, dims: Dims::XY, shape: Shape::Point(Some(Coord::xy(x, y))) }
    }

    /// Returns the geometry with `change` applied to its shape.
    pub fn map(self, change: impl FnOnce(Shape) -> Shape) -> Geometry {
        Geometry { shape: change(self.shape), ..self }
    }

    /// Returns a geometry with the given shape, and this geometry's SRID and dimensions.
    pub fn with_shape(&self, shape: Shape) -> Geometry {
        Geometry { srid: self.srid, dims: self.dims, shape }
    }

    /// Returns the geometry type.
    pub fn kind(&self) -> Kind {
        self.shape.kind()
    }

    /// Whether the geometry is empty, meaning that it contains no points.
    pub fn is_empty(&self) -> bool {
        self.shape.is_empty()
    }

    /// Returns an error if `other` has a different SRID. The message starts with `function`.
    pub fn check_same_srid(&self, other: &Geometry, function: &str) -> PgResult<()> {
        check_same_srid(function, (self.kind(), self.srid), (other.kind(), other.srid))
    }
}

pub(crate) fn check_same_srid(function: &str, a: (Kind, i32), b: (Kind, i32)) -> PgResult<()> {
    if a.1 == b.1 {
        return Ok(());
    }
    let [a, b] = [a, b].map(|(kind, srid)| format!("({}, {srid})", kind.name()));
    Err(postgis_error(format!("{function}: Operation on mixed SRID geometries {a} != {b}")))
}

/// Returns the depth of the members of a collection that is at `depth`, or an error if that exceeds
/// [`MAX_NESTING_DEPTH`].
pub(crate) fn checked_member_depth(depth: usize) -> PgResult<usize> {
    if depth >= MAX_NESTING_DEPTH {
        return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "collections are nested too deeply")
            .detail(format!("The limit is {MAX_NESTING_DEPTH}.")));
    }
    Ok(depth + 1)
}
