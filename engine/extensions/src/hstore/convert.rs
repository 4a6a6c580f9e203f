//! Conversions between `hstore` and arrays, rows and JSON.

use super::value::Hstore;
use crate::calls::{build_array, build_record, scalar};
use crate::definition::ExtensionDefinition;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{IntoDatum, arg};
use redoubt_functions::{
    ArrayValue, CallContext, Datum, Dimension, Env, JsonbRef, RecordValue, ScalarFn, io, types,
};

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    let of_pair: ScalarFn =
        scalar!(|key: Option<&str>, value: Option<&str>| key.map(|key| Hstore::new([(key, value)])));
    x.function("hstore(text, text) hstore", of_pair).mark_called_on_null_input();
    x.function("tconvert(text, text) hstore", of_pair).mark_called_on_null_input();
    x.function(
        "hstore(text[], text[]) hstore",
        scalar!(|keys: Option<&ArrayValue>, values: Option<&ArrayValue>| keys
            .map(|keys| from_arrays(keys, values))),
    )
    .mark_called_on_null_input();
    x.function("hstore(text[]) hstore", scalar!(|list: &ArrayValue| from_array(list))).explicit_cast();
    x.function("hstore(record) hstore", from_record).mark_called_on_null_input();
    x.function("populate_record(anyelement, hstore) anyelement", populate_record)
        .mark_called_on_null_input()
        .define_operator("#=");
    x.function(
        "hstore_to_array(hstore) text[]",
        scalar!(|h: Hstore| build_array(types::TEXT, h.keys_and_values())),
    )
    .define_operator("%%");
    x.function("hstore_to_matrix(hstore) text[]", scalar!(|h: Hstore| to_matrix(&h))).define_operator("%#");
    x.function("hstore_to_json(hstore) json", scalar!(ctx, |h: Hstore| to_json(&h, false, ctx.env)))
        .explicit_cast();
    x.function("hstore_to_json_loose(hstore) json", scalar!(ctx, |h: Hstore| to_json(&h, true, ctx.env)));
    x.function("hstore_to_jsonb(hstore) jsonb", scalar!(ctx, |h: Hstore| to_jsonb(&h, false, ctx.env)))
        .explicit_cast();
    x.function("hstore_to_jsonb_loose(hstore) jsonb", scalar!(ctx, |h: Hstore| to_jsonb(&h, true, ctx.env)));
}

fn array_shape_error<T>(message: &str) -> PgResult<T> {
    Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, message))
}

fn from_arrays<'a>(keys: &'a ArrayValue, values: Option<&'a ArrayValue>) -> PgResult<Hstore<'a>> {
    match values {
        _ if keys.ndim().max(values.map_or(0, ArrayValue::ndim)) > 1 => {
            array_shape_error("wrong number of array subscripts")
        }
        Some(values) if values.dims != keys.dims => array_shape_error("arrays must have same bounds"),
        Some(values) => Hstore::from_datum_pairs(keys.elems.iter().zip(&values.elems)),
        None => Hstore::from_datum_pairs(keys.elems.iter().map(|key| (key, &Datum::Null))),
    }
}

fn from_array(list: &ArrayValue) -> PgResult<Hstore<'_>> {
    match list.dims[..] {
        [only] if only.len % 2 != 0 => array_shape_error("array must have even number of elements"),
        [_, columns] if columns.len != 2 => array_shape_error("array must have two columns"),
        [_, _, _, ..] => array_shape_error("wrong number of array subscripts"),
        _ => Hstore::from_datum_pairs(list.elems.as_chunks().0.iter().map(|[key, value]| (key, value))),
    }
}

fn to_matrix(hstore: &Hstore) -> PgResult<ArrayValue> {
    let dims = [hstore.pairs().len() as i32, 2].map(|len| Dimension { len, lower_bound: 1 });
    ArrayValue::with_dims(types::TEXT, &dims, build_array(types::TEXT, hstore.keys_and_values())?.elems)
}

/// Returns the first argument as a row with its type's current columns. A NULL argument becomes a row of NULLs.
fn row_argument(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<RecordValue> {
    let not_a_row = || PgError::new(code::DATATYPE_MISMATCH, "first argument must be a rowtype");
    let mut type_oid = match arg::<&Datum>(args, 0)? {
        Datum::Record(row) if row.type_oid == types::RECORD => return Ok(RecordValue::clone(row)),
        Datum::Record(row) => return row.convert_to(&ctx.env.composite_desc(row.type_oid)?, ctx.env),
        Datum::Null => ctx.arg_type(0)?,
        _ => return Err(not_a_row()),
    };
    while let Some(domain) = ctx.env.type_info(type_oid)?.filter(|info| info.basetype != 0) {
        type_oid = domain.basetype;
    }
    let desc = ctx.env.composite_desc(type_oid)?;
    let fields = vec![Datum::Null; desc.len()];
    Ok(RecordValue { type_oid, desc, fields: fields.into() })
}

fn from_record(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (row, mut pairs) = (row_argument(ctx, args)?, Vec::new());
    for (column, field) in row.desc.attrs.iter().zip(&row.fields).filter(|(column, _)| !column.dropped) {
        let text = (!field.is_null()).then(|| io::output_string(field, column.type_oid, ctx.env));
        pairs.push((&*column.name, text.transpose()?));
    }
    Hstore::new(pairs.iter().map(|(key, value)| (*key, value.as_deref()))).into_datum()
}

fn populate_record(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let mut row = row_argument(ctx, args)?;
    let Some(hstore): Option<Hstore> = arg(args, 1)? else { return Ok(args[0].clone()) };
    for (column, field) in row.desc.attrs.iter().zip(&mut row.fields).filter(|(column, _)| !column.dropped) {
        match hstore.get(&column.name) {
            Some(Some(text)) => *field = io::input(column.type_oid, column.typmod, text, ctx.env)?,
            None if !args[0].is_null() => {}
            _ => *field = io::domain_checked_null(column.type_oid, ctx.env)?,
        }
    }
    let row = build_record(row.type_oid, &row.desc, row.fields.into());
    if ctx.env.type_info(ctx.result_type)?.is_some_and(|info| info.basetype != 0) {
        ctx.env.check_domain(ctx.result_type, &row)?;
    }
    Ok(row)
}

/// Converts an `hstore` to JSON text. If `loose` is true, values that look like numbers or booleans become JSON numbers
/// or booleans.
pub(super) fn to_json(hstore: &Hstore, loose: bool, env: &dyn Env) -> PgResult<String> {
    let quoted = |text: &str| io::output_string(&JsonbRef::string(text).into_datum()?, types::JSONB, env);
    let is_number = |text: &str| -> PgResult<bool> {
        Ok(text.bytes().all(|c| c.is_ascii_digit() || b"+-.eE".contains(&c))
            && redoubt_error::propagate_transient_error(io::input(types::JSON, -1, text, env))?.is_ok())
    };
    let mut out = String::from("{");
    for (key, value) in hstore.pairs() {
        let value = match value {
            None => "null".into(),
            Some("t") if loose => "true".into(),
            Some("f") if loose => "false".into(),
            Some(number) if loose && is_number(number)? => number.into(),
            Some(text) => quoted(text)?,
        };
        let member = format!("{}{}: {value}", if out.len() > 1 { ", " } else { "" }, quoted(key)?);
        redoubt_functions::text::check_value_size(out.len() + member.len())?;
        redoubt_functions::memory::reserve_for_growth(out.as_bytes(), out.capacity(), member.len())?;
        out += &member;
    }
    Ok(out + "}")
}

fn to_jsonb(hstore: &Hstore, loose: bool, env: &dyn Env) -> PgResult<Datum> {
    io::input(types::JSONB, -1, &to_json(hstore, loose, env)?, env)
}
