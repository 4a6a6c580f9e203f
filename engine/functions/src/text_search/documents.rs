//! `to_tsvector` and `ts_headline` over the strings of a JSON document.

use super::dictionary::invalid;
use super::headline::HeadlineGenerator;
use super::text::vector_of_texts;
use crate::args::{IntoDatum, OidArg, arg, builtins};
use crate::json::parse::{Escapes, Node, NodeKind, parse};
use crate::json::text::write_string;
use crate::{CallContext, Datum, Jsonb};
use redoubt_error::PgResult;
use std::borrow::Cow;

const STRINGS: u8 = 1;
const NUMBERS: u8 = 2;
const BOOLEANS: u8 = 4;
const KEYS: u8 = 8;

/// Returns the JSON argument as text. The text of a `jsonb` lists its members in their stored order, so both types can
/// be processed as text.
fn document(args: &[Datum]) -> PgResult<Cow<'_, str>> {
    Ok(match arg(args, 1)? {
        &Datum::Jsonb(_) => arg::<&Jsonb>(args, 1)?.to_text().into(),
        json => json.as_str()?.into(),
    })
}

/// Converts a filter argument to flags for the kinds of JSON values to include.
fn parse_filter(filter: &Jsonb) -> PgResult<u8> {
    const HINT: &str = "Possible values are: \"string\", \"numeric\", \"boolean\", \"key\", and \"all\".";
    let flags = match filter {
        Jsonb::Object(_) => return Err(invalid("wrong flag type, only arrays and scalars are allowed")),
        Jsonb::Array(flags) => flags.as_slice(),
        flag => std::slice::from_ref(flag),
    };
    let mut wanted = 0;
    for flag in flags {
        let Jsonb::String(name) = flag else {
            return Err(invalid("flag array element is not a string").hint(HINT));
        };
        wanted |= match name.to_ascii_lowercase().as_str() {
            "string" => STRINGS,
            "numeric" => NUMBERS,
            "boolean" => BOOLEANS,
            "key" => KEYS,
            "all" => u8::MAX,
            _ => return Err(invalid(format!("wrong flag in flag array: \"{name}\"")).hint(HINT)),
        };
    }
    Ok(wanted)
}

fn collect<'a>(node: &'a Node, text: &'a str, wanted: u8, out: &mut Vec<&'a str>) {
    match &node.kind {
        NodeKind::String(value) if wanted & STRINGS != 0 => out.push(value),
        NodeKind::Number if wanted & NUMBERS != 0 => out.push(&text[node.span.clone()]),
        NodeKind::Bool(_) if wanted & BOOLEANS != 0 => out.push(&text[node.span.clone()]),
        NodeKind::Array(items) => items.iter().for_each(|item| collect(item, text, wanted, out)),
        NodeKind::Object(members) => {
            for (key, value) in members {
                out.extend((wanted & KEYS != 0).then_some(key.as_str()));
                collect(value, text, wanted, out);
            }
        }
        _ => {}
    }
}

fn to_tsvector(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let wanted = if args.len() > 2 { parse_filter(arg(args, 2)?)? } else { STRINGS };
    let text = document(args)?;
    let (root, mut texts) = (parse(&text, Escapes::Decode)?, Vec::new());
    collect(&root, &text, wanted, &mut texts);
    vector_of_texts(ctx, arg::<OidArg>(args, 0)?.0, &texts, true).into_datum()
}

fn write(node: &Node, text: &str, headliner: &HeadlineGenerator<'_>, out: &mut String) -> PgResult<()> {
    match &node.kind {
        NodeKind::String(value) => write_string(&headliner.headline(value)?, out),
        NodeKind::Array(items) => {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                out.extend((at > 0).then_some(','));
                write(item, text, headliner, out)?;
            }
            out.push(']');
        }
        NodeKind::Object(members) => {
            out.push('{');
            for (at, (key, value)) in members.iter().enumerate() {
                out.extend((at > 0).then_some(','));
                write_string(key, out);
                out.push(':');
                write(value, text, headliner, out)?;
            }
            out.push('}');
        }
        _ => out.push_str(&text[node.span.clone()]),
    }
    crate::limits::check_growing_string(out.len())
}

fn headline(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (text, mut out) = (document(args)?, String::new());
    write(&parse(&text, Escapes::Decode)?, &text, &HeadlineGenerator::from_args(ctx, args)?, &mut out)?;
    if matches!(args[1], Datum::Jsonb(_)) { Jsonb::from_text(&out).into_datum() } else { out.into_datum() }
}

builtins! {
    "json_string_to_tsvector_byid" = to_tsvector;
    "jsonb_string_to_tsvector_byid" = to_tsvector;
    "json_to_tsvector_byid" = to_tsvector;
    "jsonb_to_tsvector_byid" = to_tsvector;
    "ts_headline_json_byid" = headline;
    "ts_headline_json_byid_opt" = headline;
    "ts_headline_jsonb_byid" = headline;
    "ts_headline_jsonb_byid_opt" = headline;
}
