//! The operators that select a part of a `jsonb`, run over the bytes of a column without making datums.

use crate::evaluate::Column;
use crate::repr::ArrowRepr;
use arrow::array::{Array, AsArray, LargeBinaryArray, LargeBinaryBuilder, StringViewBuilder};
use redoubt_access::value::{put_jsonb, stored_jsonb};
use redoubt_functions::{Datum, JsonbRef, Oid};
use std::sync::Arc;

const FIELD_OID: Oid = 3478;
const FIELD_TEXT_OID: Oid = 3214;
const ELEMENT_OID: Oid = 3215;
const ELEMENT_TEXT_OID: Oid = 3216;
const PATH_OID: Oid = 3217;
const PATH_TEXT_OID: Oid = 3940;

/// Evaluates a function call with a kernel. Returns `None` if there is no kernel for it.
pub(crate) fn call_function(proc_oid: Oid, operands: &[Column]) -> Option<Column> {
    let [Column::PerRow(ArrowRepr::Encoded, documents), Column::Constant(selector)] = operands else {
        return None;
    };
    let (documents, as_text) =
        (documents.as_binary(), matches!(proc_oid, FIELD_TEXT_OID | ELEMENT_TEXT_OID | PATH_TEXT_OID));
    match (proc_oid, selector) {
        (FIELD_OID | FIELD_TEXT_OID, Datum::Text(key)) => {
            select(documents, as_text, |value| value.member(key))
        }
        (ELEMENT_OID | ELEMENT_TEXT_OID, Datum::Int4(index)) => {
            select(documents, as_text, |value| value.element(*index))
        }
        (PATH_OID | PATH_TEXT_OID, Datum::Array(steps)) => {
            select(documents, as_text, |value| value.at_path(steps))
        }
        _ => None,
    }
}

fn select<'a>(
    documents: &'a LargeBinaryArray,
    as_text: bool,
    part_of: impl Fn(JsonbRef<'a>) -> Option<JsonbRef<'a>>,
) -> Option<Column> {
    let part_of = |stored: Option<&'a [u8]>| match stored {
        Some(stored) => stored_jsonb(stored).map(|bytes| part_of(JsonbRef::from_valid_bytes(bytes))),
        None => Some(None),
    };
    let mut buffer = Vec::new();
    if as_text {
        let mut texts = StringViewBuilder::with_capacity(documents.len());
        for stored in documents {
            texts.append_option(part_of(stored)?.and_then(|part| part.text_in(&mut buffer)));
        }
        return Some(Column::PerRow(ArrowRepr::Text, Arc::new(texts.finish())));
    }
    let mut parts = LargeBinaryBuilder::with_capacity(documents.len(), 32 * documents.len());
    for stored in documents {
        buffer.clear();
        parts.append_option(part_of(stored)?.map(|part| put_jsonb(part, &mut buffer)).map(|()| &buffer));
    }
    Some(Column::PerRow(ArrowRepr::Encoded, Arc::new(parts.finish())))
}
