//! `to_tsvector` and `ts_headline` over the strings of a JSON document.

use super::dictionary::invalid_parameter_error;
use super::headline::HeadlineGenerator;
use super::text::texts_to_tsvector;
use crate::args::{IntoDatum, OidArg, arg, builtins};
use crate::json::parse::{EscapeMode, Node, NodeKind, parse};
use crate::json::text::write_string;
use crate::{CallContext, Datum, Jsonb, JsonbRef, JsonbValue};
use redoubt_error::PgResult;
use std::borrow::Cow;

const INCLUDE_STRINGS: u8 = 1;
const INCLUDE_NUMBERS: u8 = 2;
const INCLUDE_BOOLEANS: u8 = 4;
const INCLUDE_KEYS: u8 = 8;

/// Returns a `json` or `jsonb` argument as text. Both types can then be processed alike, because the text of a `jsonb`
/// lists its members in their stored order.
fn json_arg_text(args: &[Datum]) -> PgResult<Cow<'_, str>> {
    Ok(match arg(args, 1)? {
        &Datum::Jsonb(_) => arg::<Jsonb<'_>>(args, 1)?.to_text().into(),
        json => json.as_str()?.into(),
    })
}

/// Parses the `filter` argument of `json_to_tsvector` into bit flags for the kinds of JSON values to include.
fn parse_filter(filter: JsonbRef<'_>) -> PgResult<u8> {
    const FILTER_VALUES_HINT: &str =
        "Possible values are: \"string\", \"numeric\", \"boolean\", \"key\", and \"all\".";
    let flags = match filter.view() {
        Jsonb::Object(_) => {
            return Err(invalid_parameter_error("wrong flag type, only arrays and scalars are allowed"));
        }
        Jsonb::Array(flags) => flags.children().collect(),
        _ => vec![filter],
    };
    let mut wanted = 0;
    for flag in flags {
        let Some(name) = flag.as_str() else {
            return Err(
                invalid_parameter_error("flag array element is not a string").hint(FILTER_VALUES_HINT)
            );
        };
        wanted |= match name.to_ascii_lowercase().as_str() {
            "string" => INCLUDE_STRINGS,
            "numeric" => INCLUDE_NUMBERS,
            "boolean" => INCLUDE_BOOLEANS,
            "key" => INCLUDE_KEYS,
            "all" => u8::MAX,
            _ => {
                return Err(invalid_parameter_error(format!("wrong flag in flag array: \"{name}\""))
                    .hint(FILTER_VALUES_HINT));
            }
        };
    }
    Ok(wanted)
}

fn collect_texts<'a>(node: &'a Node<'_>, text: &'a str, wanted: u8, out: &mut Vec<&'a str>) {
    match &node.kind {
        NodeKind::String(value) if wanted & INCLUDE_STRINGS != 0 => out.push(value),
        NodeKind::Number if wanted & INCLUDE_NUMBERS != 0 => out.push(&text[node.span.clone()]),
        NodeKind::Bool(_) if wanted & INCLUDE_BOOLEANS != 0 => out.push(&text[node.span.clone()]),
        NodeKind::Array(items) => items.iter().for_each(|item| collect_texts(item, text, wanted, out)),
        NodeKind::Object(members) => {
            for (key, value) in members {
                out.extend((wanted & INCLUDE_KEYS != 0).then_some(&**key));
                collect_texts(value, text, wanted, out);
            }
        }
        _ => {}
    }
}

fn to_tsvector(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let wanted = if args.len() > 2 { parse_filter(arg(args, 2)?)? } else { INCLUDE_STRINGS };
    let text = json_arg_text(args)?;
    let (root, mut texts) = (parse(&text, EscapeMode::Decode)?, Vec::new());
    collect_texts(&root, &text, wanted, &mut texts);
    texts_to_tsvector(ctx, arg::<OidArg>(args, 0)?.0, &texts, true).into_datum()
}

fn write_highlighted_json(
    node: &Node<'_>,
    text: &str,
    headliner: &HeadlineGenerator<'_>,
    out: &mut String,
) -> PgResult<()> {
    match &node.kind {
        NodeKind::String(value) => write_string(&headliner.headline(value)?, out),
        NodeKind::Array(items) => {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                out.extend((at > 0).then_some(','));
                write_highlighted_json(item, text, headliner, out)?;
            }
            out.push(']');
        }
        NodeKind::Object(members) => {
            out.push('{');
            for (at, (key, value)) in members.iter().enumerate() {
                out.extend((at > 0).then_some(','));
                write_string(key, out);
                out.push(':');
                write_highlighted_json(value, text, headliner, out)?;
            }
            out.push('}');
        }
        _ => out.push_str(&text[node.span.clone()]),
    }
    crate::limits::check_and_reserve_string_growth(out.len())
}

fn json_headline(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (text, mut out) = (json_arg_text(args)?, String::new());
    write_highlighted_json(
        &parse(&text, EscapeMode::Decode)?,
        &text,
        &HeadlineGenerator::from_args(ctx, args)?,
        &mut out,
    )?;
    if matches!(args[1], Datum::Jsonb(_)) {
        JsonbValue::from_text(&out).into_datum()
    } else {
        out.into_datum()
    }
}

builtins! {
    "json_string_to_tsvector_byid" = to_tsvector;
    "jsonb_string_to_tsvector_byid" = to_tsvector;
    "json_to_tsvector_byid" = to_tsvector;
    "jsonb_to_tsvector_byid" = to_tsvector;
    "ts_headline_json_byid" = json_headline;
    "ts_headline_json_byid_opt" = json_headline;
    "ts_headline_jsonb_byid" = json_headline;
    "ts_headline_jsonb_byid_opt" = json_headline;
}
