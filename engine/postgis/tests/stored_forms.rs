//! Pins the bytes stored in tables and indexes. Every release must be able to read them exactly as they appear here, so
//! any change requires a migration.

use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::Datum;
use redoubt_functions::extension::{ExtensionSymbol, FromDatum, IntoDatum};
use redoubt_postgis::EXTENSION;
use redoubt_postgis::boxes::BoxValue;
use redoubt_postgis::model::{Coord, Dims, Geometry, Kind, Shape};

#[test]
fn stored_value_encoding_is_stable() {
    let arc = Shape::CircularString(vec![Coord::xy(0.0, 0.0), Coord::xy(1.0, 2.0), Coord::xy(3.0, 1.0)]);
    let ring = [(0.0, 0.0), (4.0, 0.0), (0.0, 4.0), (0.0, 0.0)].map(|(x, y)| Coord { x, y, z: 1.0, m: 2.0 });
    let members = vec![Shape::Point(None), Shape::Polygon(vec![ring.into()])];
    for (value, hex) in [
        (empty_geometry(), "0000000000000000 00 01 00000000 000000"),
        (Geometry::point(0, 1.0, 2.0), "1fffeaaaaaaaaaaa 02 000000000000f03f0000000000000040 000000"),
        (sample_point(), "0aaaa1492141414e 02 cdcccccccccc2a400000000000404a4000000000000008c0 00439a"),
        (
            sample_measured_line(),
            "0aaaa001ab7036d0 01 40466666666666658000000000000000c12e848000000000c13e848000000000
             02 02000000 9a9999999999b9bf00000000000000000000000000001c40
             0000000080842e410000000080843e410000000000002040 003c45",
        ),
        (
            empty_geometry().with_shape(arc),
            "0aaa8fddf5fdd7fe 01 404b3a7c525a4acf8000000000000000c008000000000000c000a62c1d6d2daa
             08 03000000 00000000000000000000000000000000 000000000000f03f0000000000000040
             0000000000000840000000000000f03f 000000",
        ),
        (
            Geometry {
                srid: 999_999,
                dims: Dims::XYZM,
                shape: Shape::Collection(Kind::GeometryCollection, members),
            },
            "2000000000000000 01 80000000000000008000000000000000c010000000000000c010000000000000
             07 02000000 01 00000000 03 01000000 04000000
             00000000000000000000000000000000000000000000f03f0000000000000040
             00000000000010400000000000000000000000000000f03f0000000000000040
             00000000000000000000000000001040000000000000f03f0000000000000040
             00000000000000000000000000000000000000000000f03f0000000000000040 3d08ff",
        ),
    ] {
        assert_eq!(Geometry::from_datum(&assert_stored_as(value.clone(), hex)).expect("it is read"), value);
    }
    assert_stored_as(
        BoxValue { bounds: sample_measured_line().shape.bounds().expect("it has a box"), srid: 3857 },
        "9a9999999999b9bf00000000000000000000000000000000
         0000000080842e410000000080843e410000000000000000 110f0000",
    );
}

#[test]
fn geometry_type_numbers_are_stable() {
    use Kind::*;
    let all = [
        Point,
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
    ];
    for (kind, number) in all.into_iter().zip(1..) {
        assert_stored_as(
            empty_geometry().with_shape(Shape::empty(kind)),
            &format!("0000000000000000 00 {number:02x} 00000000 000000"),
        );
    }
}

#[test]
fn index_key_encoding_is_stable() {
    let mut definition = ExtensionDefinition::default();
    (EXTENSION.define_objects)(&mut definition);
    let flat = "gist_geometry_ops_2d spgist_geometry_ops_2d brin_geometry_inclusion_ops_2d";
    let full = "gist_geometry_ops_nd spgist_geometry_ops_nd brin_geometry_inclusion_ops_3d brin_geometry_inclusion_ops_4d";
    let globe = "gist_geography_ops spgist_geography_ops_nd brin_geography_inclusion_ops";
    for (classes, value, hex) in [
        (flat, empty_geometry(), "0000807f000080ff 0000807f000080ff"),
        (flat, sample_measured_line(), "cdccccbd00247449 000000000024f449"),
        ("spgist_geometry_ops_3d", sample_point(), "6666564167665641 0000524200005242 000040c0000040c0"),
        (full, sample_measured_line(), "cdccccbd00247449 000000000024f449 000080ff0000807f 0000e04000000041"),
        (globe, sample_point(), "a999173faa99173f 0f77103e1077103e 34194b3f35194b3f"),
    ] {
        for name in classes.split(' ').map(|class| format!("{class}_consistent")) {
            let support = definition.functions.iter().find(|function| function.name == name).expect(&name);
            let Some(ExtensionSymbol::Gist(class)) = support.implementation else {
                panic!("{name} makes no keys")
            };
            let mut key = Vec::new();
            class
                .compress(&value.clone().into_datum().expect("it is stored"), &mut key)
                .expect("it has a key");
            assert_bytes(&key, hex);
        }
    }
}

fn empty_geometry() -> Geometry {
    Geometry { srid: 0, dims: Dims::XY, shape: Shape::Point(None) }
}

fn sample_point() -> Geometry {
    Geometry {
        srid: 4326,
        dims: Dims::XYZ,
        shape: Shape::Point(Some(Coord { z: -3.0, ..Coord::xy(13.4, 52.5) })),
    }
}

fn sample_measured_line() -> Geometry {
    let path = vec![Coord { m: 7.0, ..Coord::xy(-0.1, 0.0) }, Coord { m: 8.0, ..Coord::xy(1e6, 2e6) }];
    Geometry { srid: 3857, dims: Dims::XYM, shape: Shape::LineString(path) }
}

/// Asserts that a value is stored as the bytes `hex`. All of those bytes must be in the datum's key, the part of an
/// extension value that B-trees sort and hash functions read.
fn assert_stored_as(value: impl IntoDatum, hex: &str) -> Datum {
    let datum = value.into_datum().expect("it is stored");
    let (key, rest) = datum.as_extension().expect("it has bytes");
    assert_bytes(key, hex);
    assert_bytes(rest, "");
    datum
}

fn assert_bytes(bytes: &[u8], hex: &str) {
    assert_eq!(
        String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))),
        String::from_iter(hex.split_whitespace())
    );
}
