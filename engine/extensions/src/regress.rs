//! Parts of `regress`, the C library of PostgreSQL's regression suite: the types `widget` (a circle written `(x,y,r)`)
//! and `city_budget` (four integers), and the encoding tests, which run the server's own encoding converters.

use crate::calls::{build_record, invalid_parameter_error, scalar};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{ExtensionSymbol, ExtensionType, TypeIo};
use redoubt_functions::{
    Attribute, Converter, Datum, Encoding, Env, Geometry, ScalarFn, TupleDesc, io, types,
};

pub(crate) fn implementation_for_symbol(symbol: &str) -> Option<ExtensionSymbol> {
    let input: ScalarFn = scalar!(ctx, |text: &str| io::input(ctx.result_type, -1, text, ctx.env));
    let output: ScalarFn = scalar!(ctx, |value: &Datum| io::output_string(value, ctx.arg_type(0)?, ctx.env));
    Some(match symbol {
        "widget_in" => ExtensionSymbol::Input(input, &WIDGET_TYPE),
        "int44in" => ExtensionSymbol::Input(input, &CITY_BUDGET_TYPE),
        "test_enc_setup" => ExtensionSymbol::Scalar(|_, _| check_invalid_chars_rejected()),
        "test_enc_conversion" => {
            ExtensionSymbol::Scalar(scalar!(|bytes: &[u8], from: &str, to: &str, stops: bool| {
                convert_prefix(bytes, from, to, stops)
            }))
        }
        "widget_out" | "int44out" => ExtensionSymbol::Scalar(output),
        "pt_in_widget" => {
            ExtensionSymbol::Scalar(|ctx, args| crate::calls::call_built_in(ctx, "pt_contained_circle", args))
        }
        // There is nothing to do, because in-memory values are already shared by reference.
        "make_tuple_indirect" => ExtensionSymbol::Scalar(|_, args| Ok(args[0].clone())),
        _ => return None,
    })
}

const TEXT_ONLY_IO: TypeIo = TypeIo {
    // The regression suite uses this type as its example of an input function whose errors cannot be caught as soft
    // errors.
    input: |text, _, env| {
        io::input(types::CIRCLE, -1, text.trim().trim_matches(['(', ')']), env).map_err(|error| {
            if !io::is_soft_error(&error) {
                return error;
            }
            PgError::new(error.code(), format!("invalid input syntax for type widget: \"{text}\""))
                .into_hard_error()
        })
    },
    output: write_widget,
    recv: |_, _, _| Err(PgError::unsupported("binary input of this type")),
    send: |_, _, _| Err(PgError::unsupported("binary output of this type")),
};

static WIDGET_TYPE: ExtensionType =
    ExtensionType { name: "widget", io: TEXT_ONLY_IO, subscript_handler: None, to_json: None };

static CITY_BUDGET_TYPE: ExtensionType = ExtensionType {
    name: "city_budget",
    io: TypeIo {
        input: parse_city_budget,
        output: |value, env, out| io::output(value, types::TEXT, env, out),
        ..TEXT_ONLY_IO
    },
    subscript_handler: None,
    to_json: None,
};

/// Checks that every multibyte encoding rejects the bytes that clients substitute for an invalid character when they
/// escape a string.
fn check_invalid_chars_rejected() -> PgResult<Datum> {
    for encoding in (0..).map_while(Encoding::from_number).filter(|encoding| encoding.max_char_bytes() > 1) {
        let mut marker: &[u8] = if encoding == Encoding::UTF8 { b"\xC0 " } else { b"\x8D " };
        if Converter::new(encoding, encoding)
            .and_then(|check| check.convert(&mut marker, &mut Vec::new()))
            .is_ok()
        {
            return Err(PgError::internal(format!(
                "encoding \"{}\" accepts a broken character",
                encoding.name()
            )));
        }
    }
    Ok(Datum::Void)
}

/// Converts `bytes` between encodings, and returns the number of bytes converted and the result. If `stops` is true,
/// conversion ends at an invalid character instead of raising an error.
fn convert_prefix(bytes: &[u8], from: &str, to: &str, stops: bool) -> PgResult<Datum> {
    let named = |name: &str| {
        Encoding::from_name(name)
            .ok_or_else(|| invalid_parameter_error(format!("invalid encoding name \"{name}\"")))
    };
    let (mut rest, mut out) = (bytes, Vec::new());
    let outcome = Converter::new(named(from)?, named(to)?)?.convert(&mut rest, &mut out);
    if !stops {
        outcome?;
    }
    let desc =
        TupleDesc::new([Attribute::new("validlen", types::INT4), Attribute::new("result", types::BYTEA)]);
    Ok(build_record(
        types::RECORD,
        &desc,
        vec![Datum::Int4((bytes.len() - rest.len()) as i32), Datum::Bytea(out.into())],
    ))
}

fn write_widget(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    if let Datum::Geometry(shape) = value
        && let Geometry::Circle(centre, radius) = &**shape
    {
        out.extend(format!("({},{},{radius})", centre.x, centre.y).bytes());
        return Ok(());
    }
    Err(value.type_mismatch_error("widget"))
}

/// Parses a `city_budget`. Omitted numbers are 0.
fn parse_city_budget(text: &str, _: i32, env: &dyn Env) -> PgResult<Datum> {
    let numbers = text
        .split(',')
        .chain(["0"; 3])
        .take(4)
        .map(|number| Ok(io::input(types::INT4, -1, number, env)?.as_int4()?.to_string()));
    Ok(Datum::text(numbers.collect::<PgResult<Vec<_>>>()?.join(",")))
}
