//! The expressions that are evaluated on the shapes `a` and `b`, and how closely their results must agree.

use Tolerance::{Exact, Number, ShapeDistance};

#[derive(Clone, Copy)]
pub enum Tolerance {
    Exact,
    /// The numbers may differ by this fraction of PostGIS's value, or of 1 if that value is smaller.
    Number(f64),
    /// Redoubt's shape must be valid and have the same dimension, and each shape must lie within this distance of the
    /// other. PostGIS evaluates this.
    ShapeDistance(f64),
}

pub type ExpressionGroups = &'static [(Tolerance, &'static [&'static str])];

pub const SET_UP_SQL: &str = "
    CREATE EXTENSION postgis;
    CREATE TABLE plane (id serial, a geometry);
    CREATE TABLE globe (id serial, a geography);
    CREATE INDEX ON plane USING gist (a);
    CREATE INDEX ON globe USING gist (a);
    CREATE FUNCTION filled(a geometry) RETURNS geometry RETURN a;
    CREATE FUNCTION members(a geography) RETURNS SETOF geography LANGUAGE sql AS 'SELECT a';
    CREATE FUNCTION ends_marked(a geometry) RETURNS geometry RETURN a;
    CREATE FUNCTION crosses_itself_on(a geometry, b geometry) RETURNS bool LANGUAGE sql AS $$
        WITH sides AS (SELECT (ST_DumpSegments(geom)).geom FROM ST_Dump(a) WHERE ST_Dimension(geom) = 1 AND NOT ST_IsEmpty(geom))
        SELECT EXISTS (SELECT FROM sides s, sides t, ST_Dump(b) part WHERE CASE WHEN ST_Crosses(s.geom, t.geom) AND NOT ST_IsEmpty(part.geom)
            THEN ST_DWithin(ST_Intersection(s.geom, t.geom), coalesce(ST_Boundary(CASE WHEN ST_Dimension(part.geom) = 2 THEN part.geom END), part.geom), 1e-9)
            END) $$;
    CREATE FUNCTION is_relatable(a geometry, b geometry) RETURNS bool RETURN NOT (crosses_itself_on(a, b) OR crosses_itself_on(b, a));
    CREATE FUNCTION is_valid_inverted(a geometry) RETURNS bool RETURN ST_IsValid(a, 1);
    CREATE FUNCTION overlap(a geometry, b geometry) RETURNS geometry RETURN ST_Intersection(a, b);
    CREATE FUNCTION united(a geometry) RETURNS geometry RETURN a";

/// Helper functions that work around bugs of PostGIS 3.3.2:
///
/// - It loses distances or crashes on an empty member, and cannot relate or overlay members that overlap. For geography
///   it overlooks a member inside a polygon. So it is given the same points in a simpler form, while Redoubt is given
///   the collection.
/// - Where an outline crosses a segment exactly at the end of a line, it treats that end as an interior point too,
///   unless the segment has a vertex there.
/// - A union of members distorts their edges, so members are intersected in pairs.
/// - Whether it detects that a touching ring disconnects the interior depends on the ring's direction.
/// - Its rounding can turn a point into a line.
pub const POSTGIS_HELPERS_SQL: &str = "
    CREATE OR REPLACE FUNCTION filled(a geometry) RETURNS geometry LANGUAGE sql AS $$
        SELECT CASE WHEN ST_IsEmpty(a) OR ST_AsText(a) NOT LIKE '%EMPTY%' THEN a
            WHEN GeometryType(a) LIKE 'MULTI%' THEN ST_CollectionExtract(a)
            ELSE (SELECT ST_ForceCollection(ST_Collect(filled(ST_GeometryN(a, n)))) FROM generate_series(1, ST_NumGeometries(a)) n
                  WHERE NOT ST_IsEmpty(ST_GeometryN(a, n))) END $$;
    CREATE OR REPLACE FUNCTION members(a geography) RETURNS SETOF geography LANGUAGE sql AS $$
        SELECT geom::geography FROM ST_Dump(a::geometry) UNION ALL SELECT a WHERE ST_IsEmpty(a::geometry) $$;
    CREATE OR REPLACE FUNCTION united(a geometry) RETURNS geometry RETURN ST_UnaryUnion(filled(a));
    CREATE OR REPLACE FUNCTION is_valid_inverted(a geometry) RETURNS bool LANGUAGE sql AS $$
        SELECT bool_and(ST_IsValid(turned, 1) AND ST_IsValid(ST_Reverse(turned), 1))
        FROM unnest(ARRAY[a, ST_FlipCoordinates(a), ST_Scale(a, -1, -1)]) turned $$;
    CREATE OR REPLACE FUNCTION overlap(a geometry, b geometry) RETURNS geometry LANGUAGE sql AS $$
        SELECT ST_Union(common) FROM ST_Dump(a) one, ST_Dump(b) other, ST_Intersection(one.geom, other.geom) common
        WHERE NOT ST_IsEmpty(common) $$;
    CREATE OR REPLACE FUNCTION ends_marked(a geometry) RETURNS geometry LANGUAGE sql AS $$
        WITH lines AS (SELECT path, geom FROM ST_Dump(a) WHERE ST_Dimension(geom) = 1 AND NOT ST_IsEmpty(geom)),
        ends AS (SELECT unnest(ARRAY[ST_StartPoint(geom), ST_EndPoint(geom)]) p FROM lines)
        SELECT coalesce(ST_Collect(line), a) FROM (
            SELECT ST_MakeLine(p ORDER BY side.path, ST_Distance(ST_StartPoint(side.geom), p)) line
            FROM lines, ST_DumpSegments(lines.geom) side, LATERAL (SELECT unnest(ARRAY[ST_StartPoint(side.geom), ST_EndPoint(side.geom)])
                UNION SELECT p FROM ends WHERE ST_Relate(p, side.geom, '0********')) stops (p)
            GROUP BY lines.path) marked $$;
    CREATE FUNCTION lies_near(a geometry, b geometry, reach float8) RETURNS bool LANGUAGE sql AS $$
        SELECT coalesce(bool_and(ST_DWithin(geom, b, reach)), true) FROM ST_DumpPoints(ST_Segmentize(a, 0.1)) $$;
    CREATE FUNCTION same_points(theirs geometry, ours geometry, reach float8) RETURNS bool LANGUAGE sql AS $$
        SELECT ST_IsValid(ours)
           AND (ST_Dimension(theirs) = ST_Dimension(ours) OR ST_Dimension(ours) = 0 AND ST_Length(theirs) + ST_Perimeter(theirs) < 1e-12)
           AND lies_near(theirs, ours, reach) AND lies_near(ours, theirs, reach)
           AND abs(ST_Area(theirs) - ST_Area(ours)) <= reach * (1 + ST_Perimeter(theirs)) $$";

pub const VALIDITY_EXPRESSIONS: ExpressionGroups = &[
    (Exact, &["ST_IsValid(a), is_valid_inverted(a), ST_IsSimple(filled(a))"]),
    (Exact, &["ST_IsValid(ST_MakeValid(filled(a)))"]),
];

/// Expressions that repair an invalid shape. They are skipped for shapes for which [`HAS_SLIVERS_SQL`] is true.
pub const REPAIR_EXPRESSIONS: ExpressionGroups = &[(ShapeDistance(1e-9), &["ST_MakeValid(filled(a))"])];

/// An SQL condition that is true if PostGIS rounds one self-intersection of an invalid shape to two distinct points.
/// That creates a tiny polygon between the points. When PostGIS repairs such a shape, it swaps the inside and outside
/// of the adjacent faces.
pub const HAS_SLIVERS_SQL: &str = "NOT ST_IsValid(a) AND EXISTS (
    SELECT FROM ST_Dump(ST_Polygonize(ARRAY[ST_UnaryUnion(ST_Boundary(ST_CollectionExtract(filled(a), 3)))]))
    WHERE ST_Area(geom) < 1e-13)";

/// Repairs a shape by the `structure` method. Compared only if PostGIS returns a result: for some invalid shapes it
/// fails or returns NULL.
pub const STRUCTURED_REPAIR_SQL: &str = "ST_MakeValid(filled(a), 'method=structure keepcollapsed=false')";

pub const STRUCTURE_EXPRESSIONS: ExpressionGroups = &[
    (
        Exact,
        &[
            "a, ST_AsText(a), ST_AsEWKT(a, 3), ST_AsBinary(a, 'XDR')",
            "ST_NPoints(a), ST_NRings(a), ST_NumGeometries(a), ST_IsEmpty(a), ST_Zmflag(a)",
            "ST_Dimension(a), ST_IsClosed(a), ST_GeometryN(a, 2)",
            "Box3D(a), ST_Envelope(a), a && b, a &&& b",
            "ARRAY(SELECT ST_Dump(a)), ARRAY(SELECT ST_DumpPoints(a))",
            "ST_Reverse(a), ST_FlipCoordinates(a), ST_Points(a), ST_Multi(a)",
            "ST_Force2D(a), ST_Force4D(a)",
            "ST_CollectionExtract(a), ST_CollectionExtract(a, 2)",
            "ST_CollectionHomogenize(a)",
            "ST_SnapToGrid(a, 2)",
            "ST_Collect(a, b), ST_Collect(ARRAY[a, b])",
        ],
    ),
    (
        Number(1e-9),
        &[
            "ST_3DLength(a) + ST_3DPerimeter(b)",
            "ST_3DDistance(filled(a), ST_Translate(filled(b), 20, 3, 1))",
        ],
    ),
];

pub const COLLECTION_EXPRESSIONS: ExpressionGroups = &[
    (Exact, &["ST_Intersects(united(a), united(b))", "ST_DWithin(filled(a), filled(b), 1.2345)"]),
    (Number(1e-9), &["ST_Distance(filled(a), filled(b))", "ST_Area(a)", "ST_Length(a) + ST_Perimeter(b)"]),
    (
        ShapeDistance(1e-9),
        &[
            "ST_UnaryUnion(filled(a))",
            "ST_Union(ARRAY[filled(a), filled(b)])",
            // PostGIS misses a point on the line of a mixed collection. The type of an empty result depends on empty
            // members, which only Redoubt is given.
            "CASE WHEN least(ST_Length(a) + ST_Area(a), ST_Length(b) + ST_Area(b)) > 0
                THEN (SELECT common FROM overlap(a, b) common WHERE NOT ST_IsEmpty(common)) END",
            "ST_ConvexHull(a)",
            "ST_Centroid(a)",
        ],
    ),
    (ShapeDistance(0.02), &["ST_Buffer(a, 0.77)"]),
];

pub const PLANAR_EXPRESSIONS: ExpressionGroups = &[
    (
        Exact,
        &[
            // PostGIS rounds the point where a line crosses itself, and so moves it off the other shape's outline.
            "CASE WHEN is_relatable(a, b) THEN ST_Relate(ends_marked(a), ends_marked(b)) END",
            // PostGIS ignores the boundary node rule if the bounding boxes are disjoint.
            "CASE WHEN a && b AND is_relatable(a, b) THEN ST_Relate(ends_marked(a), ends_marked(b), 2) END",
            "ST_Intersects(a, b), ST_Disjoint(a, b)",
            "CASE WHEN is_relatable(a, b) THEN ARRAY[ST_Touches(a, b), ST_Crosses(a, b), ST_Overlaps(a, b),
                ST_Contains(a, b), ST_Within(a, b), ST_Covers(a, b), ST_CoveredBy(a, b), ST_ContainsProperly(a, b)] END",
            "ST_Equals(a, b), ST_Equals(a, ST_Reverse(a)), ST_Covers(ST_ConvexHull(a), a)",
            "ST_DWithin(a, b, 1.2345), ST_DFullyWithin(a, ST_Translate(b, 20, 3), 25.67)",
        ],
    ),
    (
        Number(1e-9),
        &[
            "ST_Distance(a, b)",
            // PostGIS 3.3.2 finds no maximum distance for some shapes whose bounding boxes intersect.
            "ST_MaxDistance(a, ST_Translate(b, 20, 3))",
            "ST_HausdorffDistance(a, b)",
            "ST_ZMax(ST_Union(a, b))",
            "ST_Area(a)",
            "ST_Length(a) + ST_Perimeter(b)",
            "ST_MinimumClearance(a)",
            "(ST_MinimumBoundingRadius(a)).radius",
            "(SELECT sum(ST_Area(piece)) FROM ST_Subdivide(a, 8) piece)",
        ],
    ),
    (
        ShapeDistance(1e-9),
        &[
            "ST_Intersection(a, b)",
            "ST_Union(a, b)",
            "ST_Difference(a, b)",
            "ST_SymDifference(a, b)",
            "ST_Union(ARRAY[a, b, ST_Translate(a, 1, 0), ST_Translate(b, 0, 2)])",
            "ST_ConvexHull(a)",
            "ST_Centroid(a)",
        ],
    ),
    // PostGIS's buffers omit concavities of a hundredth of their width.
    (ShapeDistance(0.02), &["ST_Buffer(a, 0.77)", "ST_Buffer(a, -0.33)"]),
    // PostGIS leaves a hole in the wide buffer of a line that doubles back on itself.
    (ShapeDistance(0.1), &["ST_Buffer(ST_CollectionExtract(a, 3), 6)"]),
];

/// Functions that may choose any of several equal candidates, so they are compared only on shapes without ties.
pub const TIE_SENSITIVE_EXPRESSIONS: ExpressionGroups = &[(
    ShapeDistance(1e-9),
    &[
        "ST_LongestLine(a, ST_Translate(b, 20, 3))",
        "CASE WHEN ST_Disjoint(a, b) THEN ST_ShortestLine(a, b) END",
        "ST_PointOnSurface(ST_CollectionExtract(a, 3))",
        "ST_Simplify(a, 0.7)",
        "ST_SimplifyVW(a, 0.7)",
        "ST_WrapX(ST_Force3D(a), ST_XMin(a) + 1, 20)",
        // PostGIS loses thin triangles along the hull, so a box is added around the points.
        "ST_DelaunayTriangles(ST_Collect(ARRAY[a, b, ST_Expand(ST_Collect(a, b), 3)]), 0, 1)",
        "ST_VoronoiLines(a)",
        "ST_Union(ST_CollectionExtract(a, 3), ST_CollectionExtract(b, 3), 0.001)",
        "ST_Polygonize(ARRAY[ST_Union(ST_Boundary(a), ST_Boundary(b))])",
    ],
)];

pub const GEODETIC_EXPRESSIONS: ExpressionGroups = &[
    (
        Exact,
        &[
            "(SELECT bool_or(ST_Intersects(p, q)) FROM members(a) p, members(b) q)",
            "(SELECT bool_or(ST_DWithin(p, q, 200000)) FROM members(a) p, members(b) q)",
        ],
    ),
    (
        Number(1e-7),
        &[
            "(SELECT ST_Distance(p, q) FROM members(a) p, members(b) q ORDER BY ST_Distance(p, q, false) LIMIT 1)",
            "(SELECT min(ST_Distance(p, q, false)) FROM members(a) p, members(b) q)",
            "ST_Area(a)",
            "ST_Length(a) + ST_Perimeter(b)",
        ],
    ),
];

pub const PLANAR_SEARCHES: &[&str] = &[
    "a && $b",
    "a ~ $b",
    "a @ $b",
    "a << $b",
    "a |&> $b",
    "ST_Intersects(a, $b)",
    "ST_Contains(a, $b)",
    "ST_Contains($b, a)",
    "ST_CoveredBy(a, $b)",
    "ST_Touches(a, $b)",
    "ST_Equals(a, $b)",
    "ST_DWithin(a, $b, 1)",
    "ST_DFullyWithin($b, a, 8)",
];

pub const GEODETIC_SEARCHES: &[&str] =
    &["a && $b", "ST_Intersects(a, $b)", "ST_Covers($b, a)", "ST_DWithin(a, $b, 150000)"];
