//! `json_agg`, `json_object_agg` and their `jsonb` counterparts. The `_strict` variants leave out NULL values.

use super::build::{
    JsonTypeCategory, categorise, invalid_parameter_error, key_text, null_key_error, push_jsonb,
    undetermined_type_error, write_json,
};
use super::text::write_string;
use crate::aggregate::{AggState, FinalFnTable, InternalState, TransitionFnTable};
use crate::args::{IntoDatum, arg};
use crate::jsonb::JsonbBuilder;
use crate::limits::{push_text, reserve_for_string};
use crate::{CallContext, Datum, memory};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use std::collections::HashSet;

/// The keys seen so far in an object built WITH UNIQUE KEYS. This includes the keys of members that were left out of
/// the object because their value is NULL.
#[derive(Clone, Default)]
pub(crate) struct SeenKeys(HashSet<Box<str>>);

impl SeenKeys {
    pub(crate) fn add(&mut self, key: &str, is_named_in_error: bool) -> PgResult<()> {
        if self.0.insert(key.into()) {
            Ok(())
        } else {
            Err(duplicate_key_error(is_named_in_error.then_some(key)))
        }
    }
}

pub(crate) fn duplicate_key_error(key: Option<&str>) -> PgError {
    let mut message = "duplicate JSON object key value".to_owned();
    if let Some(key) = key {
        message.push_str(": ");
        write_string(key, &mut message);
    }
    PgError::new(code::DUPLICATE_JSON_OBJECT_KEY_VALUE, message)
}

/// The state of the `json` aggregates: the text written so far, and the object keys seen so far.
#[derive(Clone)]
struct JsonAggState(String, SeenKeys);

/// The state of the `jsonb` aggregates: the elements, or the keys and values, collected so far.
#[derive(Clone)]
struct JsonbAggState(JsonbBuilder, SeenKeys);

impl InternalState for JsonAggState {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }

    fn heap_bytes(&self) -> usize {
        self.0.capacity()
    }
}

impl InternalState for JsonbAggState {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

fn json_agg<const STRICT: bool>(ctx: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let type_oid = ctx.arg_type(0).map_err(|_| undetermined_type_error())?;
    let value = arg::<&Datum>(args, 0)?;
    let mut item = String::new();
    write_json(value, type_oid, ctx.env, false, &mut item)?;
    let is_structured =
        matches!(categorise(type_oid, ctx.env)?.0, JsonTypeCategory::Array | JsonTypeCategory::Composite);
    let written = state.get_or_init(|_| Ok(JsonAggState("[".to_owned(), SeenKeys::default())))?;
    if STRICT && value.is_null() {
        return Ok(());
    }
    if written.0.len() > 1 {
        written.0.push_str(", ");
        if !value.is_null() && is_structured {
            written.0.push_str("\n ");
        }
    }
    push_text(&mut written.0, &item)
}

fn json_agg_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    finish_json_text(state, "]")
}

fn finish_json_text(state: &AggState, end: &str) -> PgResult<Datum> {
    let Some(JsonAggState(text, _)) = state.get() else { return Ok(Datum::Null) };
    reserve_for_string(text.len()).map(|()| Datum::text([text, end].concat()))
}

fn json_object_agg<const UNIQUE: bool, const STRICT: bool>(
    ctx: &CallContext<'_>,
    state: &mut AggState,
    args: &[Datum],
) -> PgResult<()> {
    let (key, value) = (arg::<&Datum>(args, 0)?, arg::<&Datum>(args, 1)?);
    if key.is_null() {
        return Err(Behavior::NullJsonKeyError.select_if_enabled(
            null_key_error(0, false),
            invalid_parameter_error("field name must not be null"),
        ));
    }
    let (key, mut member) = (key_text(key, ctx.arg_type(0)?, ctx.env)?, String::new());
    write_string(&key, &mut member);
    member.push_str(" : ");
    write_json(value, ctx.arg_type(1)?, ctx.env, false, &mut member)?;
    let written = state.get_or_init(|_| Ok(JsonAggState("{ ".to_owned(), SeenKeys::default())))?;
    if UNIQUE {
        memory::check_memory_limit()?;
        written.1.add(&key, true)?;
    }
    if STRICT && value.is_null() {
        return Ok(());
    }
    if written.0.len() > 2 {
        push_text(&mut written.0, ", ")?;
    }
    push_text(&mut written.0, &member)
}

fn json_object_agg_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    finish_json_text(state, " }")
}

fn jsonb_agg<const STRICT: bool>(
    ctx: &CallContext<'_>,
    state: &mut AggState,
    args: &[Datum],
) -> PgResult<()> {
    let (value, type_oid) =
        (arg::<&Datum>(args, 0)?, ctx.arg_type(0).map_err(|_| undetermined_type_error())?);
    let items = state.get_or_init(|_| Ok(JsonbAggState(JsonbBuilder::new(), SeenKeys::default())))?;
    if STRICT && value.is_null() { Ok(()) } else { push_jsonb(value, type_oid, ctx.env, &mut items.0) }
}

fn jsonb_agg_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    state.get::<JsonbAggState>().map(|items| items.0.to_array()).into_datum()
}

fn jsonb_object_agg<const UNIQUE: bool, const STRICT: bool>(
    ctx: &CallContext<'_>,
    state: &mut AggState,
    args: &[Datum],
) -> PgResult<()> {
    let (key, value) = (arg::<&Datum>(args, 0)?, arg::<&Datum>(args, 1)?);
    if key.is_null() {
        return Err(invalid_parameter_error("field name must not be null"));
    }
    let key = key_text(key, ctx.arg_type(0)?, ctx.env)?;
    let JsonbAggState(members, seen) =
        state.get_or_init(|_| Ok(JsonbAggState(JsonbBuilder::new(), SeenKeys::default())))?;
    let height = members.height();
    members.push_string(&key)?;
    push_jsonb(value, ctx.arg_type(1)?, ctx.env, members)?;
    if STRICT && members.has_null_on_top() {
        members.truncate(height);
    }
    if UNIQUE { seen.add(&key, false) } else { Ok(()) }
}

fn jsonb_object_agg_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    state.get::<JsonbAggState>().map(|members| members.0.to_object()).into_datum()
}

pub(crate) static TRANSITION_FNS: TransitionFnTable = &[
    ("json_agg_transfn", json_agg::<false>),
    ("json_agg_strict_transfn", json_agg::<true>),
    ("json_object_agg_transfn", json_object_agg::<false, false>),
    ("json_object_agg_strict_transfn", json_object_agg::<false, true>),
    ("json_object_agg_unique_transfn", json_object_agg::<true, false>),
    ("json_object_agg_unique_strict_transfn", json_object_agg::<true, true>),
    ("jsonb_agg_transfn", jsonb_agg::<false>),
    ("jsonb_agg_strict_transfn", jsonb_agg::<true>),
    ("jsonb_object_agg_transfn", jsonb_object_agg::<false, false>),
    ("jsonb_object_agg_strict_transfn", jsonb_object_agg::<false, true>),
    ("jsonb_object_agg_unique_transfn", jsonb_object_agg::<true, false>),
    ("jsonb_object_agg_unique_strict_transfn", jsonb_object_agg::<true, true>),
];

pub(crate) static FINAL_FNS: FinalFnTable = &[
    ("json_agg_finalfn", json_agg_final),
    ("json_object_agg_finalfn", json_object_agg_final),
    ("jsonb_agg_finalfn", jsonb_agg_final),
    ("jsonb_object_agg_finalfn", jsonb_object_agg_final),
];
