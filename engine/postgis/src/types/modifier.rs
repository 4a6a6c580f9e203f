//! Type modifiers, as in `geometry(PointZ, 4326)`. Clients decode the typmod themselves: the SRID starts at bit 8, the
//! geometry type at bit 2, and bits 1 and 0 are Z and M.

use super::{clamp_srid, geographic_srid};
use crate::formats::wkt::strip_keyword;
use crate::model::{Dims, Geometry, Kind, Shape};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_extensions::calls::invalid_parameter_error;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{FromDatum, IntoDatum};
use redoubt_functions::{ArrayValue, Datum, Env, io, types};

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "geometry_typmod_in(cstring[]) int4",
        scalar!(ctx, |words: &ArrayValue| parse(words, ctx.env, |srid, env| Ok(clamp_srid(srid, env)))),
    );
    x.function(
        "geography_typmod_in(cstring[]) int4",
        scalar!(ctx, |words: &ArrayValue| parse(words, ctx.env, geographic_srid)),
    );
    for name in ["geometry", "geography"] {
        x.function(&format!("{name}_typmod_out(int4) cstring"), scalar!(|typmod: i32| format_typmod(typmod)));
        x.function(
            &format!("{name}({name}, int4, bool) {name}"),
            scalar!(|g: &Datum, typmod: i32| enforce_typmod(g.clone(), typmod)),
        )
        .implicit_cast();
    }
    x.function(
        "postgis_typmod_dims(int4) int4",
        scalar!(|typmod: i32| (typmod >= 0).then(|| TypeModifier::from_typmod(typmod).dims.count() as i32)),
    );
    x.function(
        "postgis_typmod_srid(int4) int4",
        scalar!(|typmod: i32| TypeModifier::from_typmod(typmod).srid),
    );
    x.function(
        "postgis_typmod_type(int4) text",
        scalar!(|typmod: i32| TypeModifier::from_typmod(typmod).name()),
    );
    x.function(
        "postgis_type_name(geomname varchar, coord_dimension int4, use_new_name bool = true) varchar",
        scalar!(|name: &str, count: i32, is_new: bool| geometry_type_name(name, count, is_new)),
    );
}

/// Checks a value against its column's type modifier. A value without an SRID gets the column's SRID.
pub(super) fn enforce_typmod(value: Datum, typmod: i32) -> PgResult<Datum> {
    if typmod < 0 {
        return Ok(value);
    }
    let (column, g) = (TypeModifier::from_typmod(typmod), StoredGeometry::from_datum(&value)?);
    if column.srid != 0 && g.srid == 0 {
        return enforce_typmod(Geometry { srid: column.srid, ..g.decode()? }.into_datum()?, typmod);
    }
    // Accept an empty multipoint as an empty point, because older WKB writers have no other way to encode one.
    if column.kind == Some(Kind::Point) && g.kind == Kind::MultiPoint && g.is_empty() {
        return enforce_typmod(g.decode()?.with_shape(Shape::Point(None)).into_datum()?, typmod);
    }
    if column.srid != 0 && g.srid != column.srid {
        return Err(invalid_parameter_error(format!(
            "the value has SRID {}, but its column requires {}",
            g.srid, column.srid
        )));
    }
    if let Some(kind) = column.kind.filter(|kind| *kind != g.kind) {
        return Err(invalid_parameter_error(format!(
            "the value is a {}, but its column requires a {}",
            g.kind.name(),
            kind.name()
        )));
    }
    for (letter, in_column, in_value) in
        [('Z', column.dims.has_z, g.dims.has_z), ('M', column.dims.has_m, g.dims.has_m)]
    {
        if in_column != in_value {
            let (has, does) = if in_column { ("lacks", "requires") } else { ("has", "does not allow") };
            return Err(invalid_parameter_error(format!(
                "the value {has} {letter}, which its column {does}"
            )));
        }
    }
    Ok(value)
}

struct TypeModifier {
    srid: i32,
    kind: Option<Kind>,
    dims: Dims,
}

impl TypeModifier {
    fn from_typmod(typmod: i32) -> TypeModifier {
        let typmod = typmod.max(0);
        TypeModifier {
            srid: typmod >> 8,
            kind: Kind::from_number(typmod as u8 >> 2),
            dims: Dims::from_flags(typmod as u8),
        }
    }

    fn from_name(word: &str) -> Option<TypeModifier> {
        let mut kinds =
            Kind::ALL.into_iter().map(|(kind, name)| (Some(kind), name)).chain([(None, "Geometry")]);
        let (kind, suffix) =
            kinds.find_map(|(kind, name)| Some((kind, strip_keyword(word, name)?.trim_end())))?;
        let dims = (0..4).map(Dims::from_flags).find(|dims| dims.suffix().eq_ignore_ascii_case(suffix))?;
        Some(TypeModifier { srid: 0, kind, dims })
    }

    fn name(&self) -> String {
        [self.kind.map_or("Geometry", Kind::name), self.dims.suffix()].concat()
    }
}

fn parse(words: &ArrayValue, env: &dyn Env, checked: fn(i32, &dyn Env) -> PgResult<i32>) -> PgResult<i32> {
    let word = |at: usize, default| words.elems.get(at).map_or(Ok(default), Datum::as_str);
    let name = word(0, "")?;
    let TypeModifier { kind, dims, .. } = TypeModifier::from_name(name)
        .ok_or_else(|| invalid_parameter_error(format!("\"{name}\" is not a kind of geometry")))?;
    let srid = checked(io::input(types::INT4, -1, word(1, "0")?, env)?.as_int4()?, env)?;
    Ok(srid << 8 | kind.map_or(0, |kind| kind as i32) << 2 | i32::from(dims.flags()))
}

fn format_typmod(typmod: i32) -> String {
    match TypeModifier::from_typmod(typmod) {
        _ if typmod <= 0 => String::new(),
        plain @ TypeModifier { srid: 0, .. } => format!("({})", plain.name()),
        full => format!("({},{})", full.name(), full.srid),
    }
}

/// Returns the name that a type modifier uses for a geometry type with `count` ordinates. If `is_new` is false, returns
/// the old-style name, which is in upper case and has a suffix only if there is M but no Z.
fn geometry_type_name(name: &str, count: i32, is_new: bool) -> Option<String> {
    let mut named = TypeModifier::from_name(name)?;
    if named.dims == Dims::XY {
        named.dims = Dims { has_z: count > 2, has_m: count > 3 };
    }
    (named.dims.count() as i32 == count).then(|| {
        if is_new { named.name() } else { named.name().to_uppercase().replace("ZM", "").replace('Z', "") }
    })
}
