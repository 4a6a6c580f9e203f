//! The `citext` extension: case-insensitive text.
//!
//! A value's key, which determines order and equality, is the text in lower case according to the database's locale.
//! The original text is stored after the key if it differs.

use crate::Extension;
use crate::calls::{call_built_in, decode_stored_text, scalar};
use crate::definition::{Aggregate, COMPARISON_OPERATORS, ExtensionDefinition, compare_with_collation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{CtypeRules, ExtensionType, TypeIo, arg};
use redoubt_functions::{CallContext, Datum, Env, Rows, ScalarFn, builtin_srf, io, types};
use redoubt_version::PostgresVersion;

pub(crate) const EXTENSION: Extension = Extension {
    name: "citext",
    version: "1.6",
    comment: "text that compares without regard to case",
    trusted: true,
    define_objects,
};

static CITEXT: ExtensionType = ExtensionType {
    name: "citext",
    io: TypeIo {
        input: |text, _, env| citext_datum(text, env),
        output: |value, _, out| original_text(value).map(|text| out.extend(text.as_bytes())),
        recv: |bytes, _, env| citext_datum(io::recv(types::TEXT, -1, bytes, env)?.as_str()?, env),
        send: |value, env, out| io::send(&Datum::text(original_text(value)?), types::TEXT, env, out),
    },
    subscript_handler: None,
    to_json: None,
};

fn define_objects(x: &mut ExtensionDefinition) {
    x.base_type(&CITEXT).is_string_category = true;
    x.define_equality_operators("citext");
    x.btree_class_with_collation::<true>("citext_ops", "citext", "citext", COMPARISON_OPERATORS);
    x.define_btree_opclass(
        "citext_pattern_ops",
        "citext",
        "citext_pattern",
        ["~<~", "~<=~", "=", "~>=~", "~>~"],
    )
    .mark_non_default();
    x.define_hash_opclass("citext_ops", "citext", "citext_hash");
    x.function(
        "citext_smaller(citext, citext) citext",
        scalar!(ctx, |a: &Datum, b: &Datum| if compare_with_collation::<true>(ctx, a, b)?.is_lt() {
            a
        } else {
            b
        }
        .clone()),
    );
    x.function(
        "citext_larger(citext, citext) citext",
        scalar!(ctx, |a: &Datum, b: &Datum| if compare_with_collation::<true>(ctx, a, b)?.is_gt() {
            a
        } else {
            b
        }
        .clone()),
    );
    x.aggregate(
        "min(citext) citext",
        Aggregate { transition_function: "citext_smaller", final_function: None, initial_state: None },
    );
    x.aggregate(
        "max(citext) citext",
        Aggregate { transition_function: "citext_larger", final_function: None, initial_state: None },
    );
    define_casts(x);
    define_pattern_operators(x);
    define_string_functions(x);
}

fn define_casts(x: &mut ExtensionDefinition) {
    let to_text: ScalarFn = scalar!(|value: &Datum| original_text(value));
    x.function("citext_to_text(citext) text", to_text).implicit_cast();
    x.function("citext_to_varchar(citext) varchar", to_text).implicit_cast();
    x.function("citext_to_bpchar(citext) bpchar", to_text).assignment_cast();
    let from_text: ScalarFn = scalar!(ctx, |text: &str| citext_datum(text, ctx.env));
    x.function("citext(text) citext", from_text).assignment_cast();
    x.function("citext(varchar) citext", from_text).assignment_cast();
    x.function(
        "citext(bpchar) citext",
        scalar!(ctx, |text: &str| citext_datum(text.trim_end_matches(' '), ctx.env)),
    )
    .assignment_cast();
    x.function("citext(bool) citext", scalar!(ctx, |value: bool| citext_datum(&value.to_string(), ctx.env)))
        .assignment_cast();
    x.function("citext(inet) citext", |ctx, args| {
        citext_datum(call_built_in(ctx, "network_show", args)?.as_str()?, ctx.env)
    })
    .assignment_cast();
}

fn define_pattern_operators(x: &mut ExtensionDefinition) {
    for pattern in ["citext", "text"] {
        let signature = |name| format!("{name}(citext, {pattern}) bool");
        x.function(&signature("texticlike"), |ctx, args| {
            call_built_in(ctx, "texticlike", &args_as_text(args)?)
        })
        .comparison_operator("~~", "", "!~~", "iclike")
        .comparison_operator("~~*", "", "!~~*", "iclike");
        x.function(&signature("texticnlike"), |ctx, args| {
            call_built_in(ctx, "texticnlike", &args_as_text(args)?)
        })
        .comparison_operator("!~~", "", "~~", "icnlike")
        .comparison_operator("!~~*", "", "~~*", "icnlike");
        x.function(&signature("texticregexeq"), |ctx, args| {
            call_built_in(ctx, "texticregexeq", &args_as_text(args)?)
        })
        .comparison_operator("~", "", "!~", "icregexeq")
        .comparison_operator("~*", "", "!~*", "icregexeq");
        x.function(&signature("texticregexne"), |ctx, args| {
            call_built_in(ctx, "texticregexne", &args_as_text(args)?)
        })
        .comparison_operator("!~", "", "~", "icregexne")
        .comparison_operator("!~*", "", "~*", "icregexne");
    }
}

fn define_string_functions(x: &mut ExtensionDefinition) {
    let [first, replacement, flags] = if x.postgres_version >= PostgresVersion::V18 {
        ["string citext, pattern citext", "replacement text", ", flags text"]
    } else {
        ["citext, citext", "text", ", text"]
    };
    for flags in ["", flags] {
        let list = format!("{first}{flags}");
        x.function(&format!("regexp_match({list}) text[]"), |ctx, args| {
            call_built_in(ctx, "regexp_match", &case_insensitive_args(args, 2)?)
        });
        x.function(&format!("regexp_replace({first}, {replacement}{flags}) text"), |ctx, args| {
            call_built_in(ctx, "textregexreplace", &case_insensitive_args(args, 3)?)
        });
        x.function(&format!("regexp_split_to_array({list}) text[]"), |ctx, args| {
            call_built_in(ctx, "regexp_split_to_array", &case_insensitive_args(args, 2)?)
        });
        x.set_returning_function(&format!("regexp_matches({list}) setof text[]"), |ctx, args| {
            regexp_rows(ctx, "regexp_matches", args)
        });
        x.set_returning_function(&format!("regexp_split_to_table({list}) setof text"), |ctx, args| {
            regexp_rows(ctx, "regexp_split_to_table", args)
        });
    }
    x.function(
        "strpos(citext, citext) int4",
        scalar!(ctx, |text: &Datum, part: &Datum| call_built_in(
            ctx,
            "textpos",
            &[lowercase_text(text)?, lowercase_text(part)?]
        )),
    );
    x.function("replace(citext, citext, citext) text", replace);
    x.function("split_part(citext, citext, int4) text", split_part);
    x.function("translate(citext, citext, text) text", translate);
}

fn citext_datum(text: &str, env: &dyn Env) -> PgResult<Datum> {
    let letters = if text.is_ascii() { CtypeRules::Ascii } else { CtypeRules::for_database(env) };
    Datum::citext(text, letters)
}

fn original_text(value: &Datum) -> PgResult<&str> {
    let (key, rest) = value.as_extension()?;
    decode_stored_text(if rest.is_empty() { key } else { rest })
}

fn lowercase_text(value: &Datum) -> PgResult<Datum> {
    decode_stored_text(value.as_extension()?.0).map(Datum::text)
}

/// Returns the arguments with every `citext` value converted to `text`.
fn args_as_text(args: &[Datum]) -> PgResult<Vec<Datum>> {
    let one = |value: &Datum| match value {
        Datum::Extension { .. } => original_text(value).map(Datum::text),
        other => Ok(other.clone()),
    };
    args.iter().map(one).collect()
}

/// Returns the arguments for a regular expression function, adding the flag `i` unless the flags contain `c`.
fn case_insensitive_args(args: &[Datum], flags_at: usize) -> PgResult<Vec<Datum>> {
    let flags = args.get(flags_at).map_or(Ok(""), Datum::as_str)?;
    let mut args = args_as_text(args)?;
    args.truncate(flags_at);
    args.push(Datum::text(if flags.contains('c') { flags.to_owned() } else { format!("{flags}i") }));
    Ok(args)
}

fn regexp_rows(ctx: &CallContext<'_>, symbol: &str, args: &[Datum]) -> PgResult<Rows> {
    let function = builtin_srf(symbol).ok_or_else(|| PgError::unsupported(format!("function {symbol}")))?;
    function(ctx, &case_insensitive_args(args, 2)?)
}

fn replace(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    call_built_in(ctx, "textregexreplace", &[args_as_text(args)?, vec![Datum::text("giq")]].concat())
}

fn split_part(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let number = arg(args, 2)?;
    let parts = call_built_in(
        ctx,
        "regexp_split_to_array",
        &[args_as_text(&args[..2])?, vec![Datum::text("iq")]].concat(),
    )?;
    Ok(parts.as_array()?.get(&[number]).cloned().unwrap_or(Datum::Null))
}

fn translate(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (to, args): (&Datum, _) = (arg(args, 2)?, args_as_text(args)?);
    ["lower", "upper"].into_iter().try_fold(args[0].clone(), |text, case| {
        call_built_in(ctx, "translate", &[text, call_built_in(ctx, case, &args[1..2])?, to.clone()])
    })
}
