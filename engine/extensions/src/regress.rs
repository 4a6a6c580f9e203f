//! The types in `regress`, the library of PostgreSQL's suite: a circle written `(x,y,r)`, and four integers.

use crate::calls::scalar;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{Code, ExtensionType, TypeIo};
use redoubt_functions::{Datum, Env, Geometry, ScalarFn, io, types};

pub(crate) fn code(symbol: &str) -> Option<Code> {
    let input: ScalarFn = scalar!(ctx, |text: &str| io::input(ctx.result_type, -1, text, ctx.env));
    let output: ScalarFn = scalar!(ctx, |value: &Datum| io::output_string(value, ctx.arg_type(0)?, ctx.env));
    Some(match symbol {
        "widget_in" => Code::Input(input, &WIDGET),
        "int44in" => Code::Input(input, &BUDGET),
        "widget_out" | "int44out" => Code::Scalar(output),
        "pt_in_widget" => Code::Scalar(|ctx, args| crate::calls::call(ctx, "pt_contained_circle", args)),
        // Values in memory are shared by reference already.
        "make_tuple_indirect" => Code::Scalar(|_, args| Ok(args[0].clone())),
        _ => return None,
    })
}

const TEXT_ONLY: TypeIo = TypeIo {
    input: |text, _, env| io::input(types::CIRCLE, -1, text.trim().trim_matches(['(', ')']), env),
    output: write_widget,
    recv: |_, _, _| Err(PgError::unsupported("binary input of this type")),
    send: |_, _, _| Err(PgError::unsupported("binary output of this type")),
};

static WIDGET: ExtensionType =
    ExtensionType { name: "widget", io: TEXT_ONLY, subscript: None, to_json: None };

static BUDGET: ExtensionType = ExtensionType {
    name: "city_budget",
    io: TypeIo {
        input: read_budget,
        output: |value, env, out| io::output(value, types::TEXT, env, out),
        ..TEXT_ONLY
    },
    subscript: None,
    to_json: None,
};

fn write_widget(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    if let Datum::Geometry(shape) = value
        && let Geometry::Circle(centre, radius) = &**shape
    {
        out.extend(format!("({},{},{radius})", centre.x, centre.y).bytes());
        return Ok(());
    }
    Err(value.mismatch("widget"))
}

/// Numbers that are left out are 0.
fn read_budget(text: &str, _: i32, env: &dyn Env) -> PgResult<Datum> {
    let numbers = text
        .split(',')
        .chain(["0"; 3])
        .take(4)
        .map(|number| Ok(io::input(types::INT4, -1, number, env)?.as_int4()?.to_string()));
    Ok(Datum::text(numbers.collect::<PgResult<Vec<_>>>()?.join(",")))
}
