//! The `isn` extension: standard numbers for products, books, printed music and serials. All of them are 13-digit EANs,
//! displayed in different formats.

mod hyphens;
mod number;

use crate::Extension;
use crate::calls::{call_built_in, scalar};
use crate::definition::{COMPARISON_OPERATORS, ExtensionDefinition, compare_extension_values};
use number::{Kind, Number};
use redoubt_catalog::{BTREE, HASH};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{ExtensionType, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{CallContext, Datum, Env, ScalarFn};

pub(crate) const EXTENSION: Extension = Extension {
    name: "isn",
    version: "1.2",
    comment: "standard numbers of products, books, music and serials",
    trusted: true,
    define_objects,
};

struct IsnType {
    extension_type: ExtensionType,
    kind: Kind,
    from_ean13: ScalarFn,
}

macro_rules! number_type {
    ($name:literal, $kind:ident, $text:ident) => {
        IsnType {
            extension_type: ExtensionType {
                name: $name,
                io: TypeIo {
                    input: |text, _, env| Number::parse(text, Kind::$kind, env)?.into_datum(),
                    output: |value, _, out| {
                        Number::from_datum(value).map(|number| out.extend(number.$text().bytes()))
                    },
                    recv: |_, _, _| Err(no_binary_function_error("input", $name)),
                    send: |_, _, _| Err(no_binary_function_error("output", $name)),
                },
                subscript_handler: None,
                to_json: None,
            },
            kind: Kind::$kind,
            from_ean13: scalar!(|number: Number| number.cast(Kind::$kind)),
        }
    };
}

static TYPES: [IsnType; 8] = [
    number_type!("ean13", Ean13, format_as_ean13),
    number_type!("isbn13", Isbn, format_as_ean13),
    number_type!("ismn13", Ismn, format_as_ean13),
    number_type!("issn13", Issn, format_as_ean13),
    number_type!("isbn", Isbn, short_form_text),
    number_type!("ismn", Ismn, short_form_text),
    number_type!("issn", Issn, short_form_text),
    number_type!("upc", Upc, short_form_text),
];

fn define_objects(x: &mut ExtensionDefinition) {
    for own in &TYPES {
        let name = own.extension_type.name;
        x.define_text_only_type(&own.extension_type).storage = 'p';
        x.function(&format!("is_valid({name}) bool"), scalar!(|number: Number| number.is_valid));
        x.function(
            &format!("make_valid({name}) {name}"),
            scalar!(|number: Number| Number { is_valid: true, ..number }),
        );
        x.function(
            &format!("hash{name}({name}) int4"),
            scalar!(ctx, |number: Number| call_built_in(ctx, "hashint8", &[Datum::Int8(number.sort_key())])),
        );
        if own.kind != Kind::Ean13 {
            x.function(&format!("{name}(ean13) {name}"), own.from_ean13).explicit_cast();
        }
        let (mut ordering, mut equality) = (Vec::new(), Vec::new());
        for other in
            TYPES.iter().filter(|other| other.kind.includes(own.kind) || own.kind.includes(other.kind))
        {
            let right = other.extension_type.name;
            define_comparisons(x, name, right);
            ordering.extend(
                (1..).zip(COMPARISON_OPERATORS).map(|(strategy, operator)| (strategy, operator, right)),
            );
            equality.push((1, "=", right));
            if right != name && other.kind.includes(own.kind) {
                x.binary_casts.push((name, right));
            }
        }
        for (method, support, operators) in
            [(BTREE, format!("bt{name}cmp"), ordering), (HASH, format!("hash{name}"), equality)]
        {
            x.operator_class(&format!("{name}_ops"), method, name, vec![(1, support)])
                .with_operators(&operators)
                .family = Some("isn_ops");
        }
    }
    x.function("isn_weak(bool) bool", scalar!(ctx, |weak: bool| set_weak_mode(ctx, weak))).volatile();
    x.function("isn_weak() bool", |ctx, _| is_weak_mode(ctx.env).map(Datum::Bool)).stable();
}

fn define_comparisons(x: &mut ExtensionDefinition, left: &str, right: &str) {
    let mut add = |suffix, code: ScalarFn, [own, commutator, negator, estimator]: [&'static str; 4]| {
        x.function(&format!("isn{suffix}({left}, {right}) bool"), code)
            .comparison_operator(own, commutator, negator, estimator);
    };
    add(
        "lt",
        scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b).is_lt()),
        ["<", ">", ">=", "scalarlt"],
    );
    add(
        "le",
        scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b).is_le()),
        ["<=", ">=", ">", "scalarle"],
    );
    add("eq", scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b).is_eq()), ["=", "=", "<>", "eq"]);
    add(
        "ge",
        scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b).is_ge()),
        [">=", "<=", "<", "scalarge"],
    );
    add(
        "gt",
        scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b).is_gt()),
        [">", "<", "<=", "scalargt"],
    );
    add(
        "ne",
        scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b).is_ne()),
        ["<>", "<>", "=", "neq"],
    );
    x.function(
        &format!("bt{left}cmp({left}, {right}) int4"),
        scalar!(|a: &Datum, b: &Datum| compare_extension_values(a, b) as i32),
    );
}

fn is_weak_mode(env: &dyn Env) -> PgResult<bool> {
    Ok(&*env.text_parameter("isn.weak")? == "on")
}

fn set_weak_mode(ctx: &CallContext<'_>, weak: bool) -> PgResult<bool> {
    ctx.env
        .run_select(ctx, &format!("SELECT pg_catalog.set_config('isn.weak', '{weak}', false)"))
        .map(|_| weak)
}

fn no_binary_function_error(direction: &str, name: &str) -> PgError {
    PgError::new(
        code::UNDEFINED_FUNCTION,
        format!("no binary {direction} function available for type {name}"),
    )
}
