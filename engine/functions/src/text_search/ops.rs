//! Functions and operators of `tsvector` and `tsquery`.

use crate::args::{CharArg, FromDatum, IntoDatum, arg, builtins};
use crate::set_returning::{Rows, SrfTable};
use crate::text_search::matching::vector_satisfies;
use crate::text_search::tsquery::{
    BinaryOperator, Node, TsQuery, checked_parent_height, invalid_distance_error,
};
use crate::text_search::tsvector::{
    Lexeme, MAX_LEXEME_BYTES, MAX_POSITION, Position, Positions, TsVector, weight_from_letter,
};
use crate::{ArrayValue, Attribute, CallContext, Datum, RecordValue, TupleDesc, types};
use redoubt_error::{PgError, PgResult, code};

impl IntoDatum for TsVector {
    fn into_datum(self) -> PgResult<Datum> {
        Ok(TsVector::into_datum(self))
    }
}

impl IntoDatum for TsQuery {
    fn into_datum(self) -> PgResult<Datum> {
        Ok(TsQuery::into_datum(self))
    }
}

/// Defines a type's comparison functions from its `order` method.
macro_rules! comparisons {
    ($($type:ty: $cmp:ident $eq:ident $ne:ident $lt:ident $le:ident $gt:ident $ge:ident;)*) => {$(
        fn $cmp(a: &$type, b: &$type) -> i32 {
            a.compare(b) as i32
        }
        fn $eq(a: &$type, b: &$type) -> bool {
            a.compare(b).is_eq()
        }
        fn $ne(a: &$type, b: &$type) -> bool {
            a.compare(b).is_ne()
        }
        fn $lt(a: &$type, b: &$type) -> bool {
            a.compare(b).is_lt()
        }
        fn $le(a: &$type, b: &$type) -> bool {
            a.compare(b).is_le()
        }
        fn $gt(a: &$type, b: &$type) -> bool {
            a.compare(b).is_gt()
        }
        fn $ge(a: &$type, b: &$type) -> bool {
            a.compare(b).is_ge()
        }
    )*};
}

comparisons! {
    TsVector: vector_cmp vector_eq vector_ne vector_lt vector_le vector_gt vector_ge;
    TsQuery: query_cmp query_eq query_ne query_lt query_le query_gt query_ge;
}

fn strip_positions(vector: &TsVector) -> TsVector {
    TsVector::from_sorted(vector.lexemes().map(|lexeme| (lexeme.bytes, [])))
}

fn length(vector: &TsVector) -> i32 {
    vector.lexemes().len() as i32
}

/// Concatenates two vectors. The positions of the second are shifted past the last position of the first.
fn concat(a: &TsVector, b: &TsVector) -> PgResult<TsVector> {
    let last =
        a.lexemes().flat_map(Lexeme::positions).map(|position| position.word_number).max().unwrap_or(0);
    let moved = |position: Position| Position {
        word_number: (position.word_number + last).min(MAX_POSITION),
        ..position
    };
    let first = a.lexemes().map(|lexeme| (lexeme.text(), lexeme.positions().collect()));
    // Of a lexeme's positions that reach the limit, the first is kept, with its own weight.
    let is_at_limit = |position: Position| position.word_number == MAX_POSITION;
    let second = b.lexemes().map(|lexeme| {
        let earlier = a.find(lexeme.text()).ok().and_then(|at| a.lexemes_from(at).next());
        let mut is_full = earlier.is_some_and(|earlier| earlier.positions().any(is_at_limit));
        let positions = lexeme.positions().map(moved);
        (
            lexeme.text(),
            positions.take_while(|next| !std::mem::replace(&mut is_full, is_at_limit(*next))).collect(),
        )
    });
    TsVector::from_lexemes(first.chain(second).collect())
}

fn parse_weight(letter: CharArg) -> PgResult<u8> {
    weight_from_letter(letter.0)
        .ok_or_else(|| PgError::internal(format!("unrecognized weight: {}", char::from(letter.0))))
}

/// Sets the weight of the lexemes whose index is chosen.
fn with_weight(vector: &TsVector, weight: u8, is_chosen: impl Fn(usize) -> bool) -> TsVector {
    TsVector::from_sorted(vector.lexemes().enumerate().map(|(at, lexeme)| {
        let weight = is_chosen(at).then_some(weight);
        (
            lexeme.bytes,
            lexeme.positions().map(move |old| Position { weight: weight.unwrap_or(old.weight), ..old }),
        )
    }))
}

/// Returns, for each lexeme of a vector, whether it is one of the texts.
fn mark_lexemes(vector: &TsVector, texts: &ArrayValue) -> Vec<bool> {
    let mut is_listed = vec![false; vector.lexemes().len()];
    for text in &texts.elems {
        if let Datum::Text(text) = text
            && let Ok(at) = vector.find(text)
        {
            is_listed[at] = true;
        }
    }
    is_listed
}

fn set_weight(vector: &TsVector, letter: CharArg) -> PgResult<TsVector> {
    Ok(with_weight(vector, parse_weight(letter)?, |_| true))
}

fn set_weight_for_lexemes(vector: &TsVector, letter: CharArg, lexemes: &ArrayValue) -> PgResult<TsVector> {
    let is_listed = mark_lexemes(vector, lexemes);
    Ok(with_weight(vector, parse_weight(letter)?, |at| is_listed[at]))
}

fn filter(vector: &TsVector, weights: &ArrayValue) -> PgResult<TsVector> {
    let mut wanted = 0_u8;
    for letter in &weights.elems {
        if letter.is_null() {
            let message = "weight array may not contain nulls";
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message));
        }
        let letter = letter.as_char()?;
        let weight = weight_from_letter(letter).ok_or_else(|| {
            let message = format!("unrecognized weight: \"{}\"", char::from(letter));
            PgError::new(code::INVALID_PARAMETER_VALUE, message)
        })?;
        wanted |= 1 << weight;
    }
    let is_wanted = move |position: &Position| wanted & 1 << position.weight != 0;
    let kept = vector.lexemes().map(|lexeme| (lexeme.bytes, lexeme.positions().filter(is_wanted)));
    Ok(TsVector::from_sorted(kept.filter(|(_, positions)| positions.clone().next().is_some())))
}

/// Keeps the lexemes whose index is chosen.
fn retain(vector: &TsVector, is_chosen: impl Fn(usize) -> bool) -> TsVector {
    let kept = vector.lexemes().enumerate().filter(|(at, _)| is_chosen(*at));
    TsVector::from_sorted(kept.map(|(_, lexeme)| (lexeme.bytes, lexeme.positions())))
}

fn delete(vector: &TsVector, text: &str) -> TsVector {
    let found = vector.find(text);
    retain(vector, |at| found != Ok(at))
}

fn delete_all(vector: &TsVector, texts: &ArrayValue) -> TsVector {
    let is_listed = mark_lexemes(vector, texts);
    retain(vector, |at| !is_listed[at])
}

fn to_array(vector: &TsVector) -> ArrayValue {
    ArrayValue::from_elems(types::TEXT, vector.lexemes().map(|lexeme| Datum::text(lexeme.text())).collect())
}

fn from_array(texts: &ArrayValue) -> PgResult<TsVector> {
    let mut lexemes = Vec::with_capacity(texts.elems.len());
    for text in &texts.elems {
        if text.is_null() {
            let message = "lexeme array may not contain nulls";
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message));
        }
        let text = text.as_str()?;
        if text.is_empty() {
            let message = "lexeme array may not contain empty strings";
            return Err(PgError::new(code::ZERO_LENGTH_CHARACTER_STRING, message));
        }
        if text.len() >= MAX_LEXEME_BYTES {
            let message = format!("word is too long ({} bytes, max {MAX_LEXEME_BYTES} bytes)", text.len());
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        lexemes.push((text, Positions::new()));
    }
    TsVector::from_lexemes(lexemes)
}

/// `unnest(tsvector)`: one row for each lexeme, with its positions and their weights.
fn unnest(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let vector: &TsVector = arg(args, 0)?;
    let desc = TupleDesc::new(vec![
        Attribute::new("lexeme", types::TEXT),
        Attribute::new("positions", types::INT2_ARRAY),
        Attribute::new("weights", types::TEXT_ARRAY),
    ]);
    let row = |lexeme: Lexeme<'_>| {
        let array = |element, elems: Vec<Datum>| Datum::Array(ArrayValue::from_elems(element, elems).into());
        let (positions, weights) = if !lexeme.has_positions() {
            (Datum::Null, Datum::Null)
        } else {
            let places = lexeme.positions().map(|position| Datum::Int2(position.word_number as i16));
            let letter =
                |position: Position| Datum::text(["D", "C", "B", "A"][usize::from(position.weight & 3)]);
            (
                array(types::INT2, places.collect()),
                array(types::TEXT, lexeme.positions().map(letter).collect()),
            )
        };
        let fields = vec![Datum::text(lexeme.text()), positions, weights].into();
        Datum::Record(RecordValue { type_oid: types::RECORD, desc: desc.clone(), fields }.into())
    };
    let rows: Vec<_> = vector.lexemes().map(row).collect();
    Ok(Box::new(rows.into_iter().map(Ok)))
}

/// `tsvector @@ tsquery`. The empty query matches nothing.
fn vector_matches(vector: &TsVector, query: &TsQuery) -> PgResult<bool> {
    query.0.as_ref().map_or(Ok(false), |node| vector_satisfies(vector, node))
}

fn query_matches(query: &TsQuery, vector: &TsVector) -> PgResult<bool> {
    vector_matches(vector, query)
}

fn node_count(query: &TsQuery) -> i32 {
    query.node_count() as i32
}

/// Combines two queries with an operator. If one is empty, returns the other.
fn join(a: &TsQuery, b: &TsQuery, join: BinaryOperator) -> PgResult<TsQuery> {
    let (Some(a), Some(b)) = (&a.0, &b.0) else { return Ok(TsQuery(a.0.clone().or_else(|| b.0.clone()))) };
    checked_parent_height(a.height().max(b.height()))?;
    Ok(TsQuery(Some(Node::Binary(join, a.clone().into(), b.clone().into()))))
}

fn and(a: &TsQuery, b: &TsQuery) -> PgResult<TsQuery> {
    join(a, b, BinaryOperator::And)
}

fn or(a: &TsQuery, b: &TsQuery) -> PgResult<TsQuery> {
    join(a, b, BinaryOperator::Or)
}

fn not(query: &TsQuery) -> PgResult<TsQuery> {
    checked_parent_height(query.0.as_ref().map_or(0, Node::height))?;
    Ok(TsQuery(query.0.as_ref().map(|node| Node::Not(node.clone().into()))))
}

fn phrase(a: &TsQuery, b: &TsQuery) -> PgResult<TsQuery> {
    join(a, b, BinaryOperator::Phrase(1))
}

fn phrase_with_distance(a: &TsQuery, b: &TsQuery, distance: i32) -> PgResult<TsQuery> {
    let distance = u16::try_from(distance).ok().filter(|distance| *distance <= MAX_POSITION + 1);
    join(a, b, BinaryOperator::Phrase(distance.ok_or_else(invalid_distance_error)?))
}

/// The words of a query, in the order of their bytes.
pub(crate) fn sorted_words(query: &TsQuery) -> Vec<&str> {
    #[recursive::recursive]
    fn collect_words<'a>(node: &'a Node, words: &mut Vec<&'a str>) {
        match node {
            Node::Word(word) => words.push(&word.text),
            Node::Not(operand) => collect_words(operand, words),
            Node::Binary(_, left, right) => {
                collect_words(left, words);
                collect_words(right, words);
            }
        }
    }
    let mut found = Vec::new();
    if let Some(node) = &query.0 {
        collect_words(node, &mut found);
    }
    found.sort_unstable();
    found.dedup();
    found
}

fn contains(whole: &TsQuery, part: &TsQuery) -> bool {
    let whole = sorted_words(whole);
    sorted_words(part).iter().all(|word| whole.binary_search(word).is_ok())
}

fn is_contained_in(part: &TsQuery, whole: &TsQuery) -> bool {
    contains(whole, part)
}

impl<'a> FromDatum<'a> for &'a TsVector {
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        match datum {
            Datum::TsVector(value) => Ok(value),
            other => Err(other.type_mismatch_error("tsvector")),
        }
    }
}

impl<'a> FromDatum<'a> for &'a TsQuery {
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        match datum {
            Datum::TsQuery(value) => Ok(value),
            other => Err(other.type_mismatch_error("tsquery")),
        }
    }
}

builtins! {
    "tsvector_cmp" = vector_cmp: 2;
    "tsvector_eq" = vector_eq: 2;
    "tsvector_ne" = vector_ne: 2;
    "tsvector_lt" = vector_lt: 2;
    "tsvector_le" = vector_le: 2;
    "tsvector_gt" = vector_gt: 2;
    "tsvector_ge" = vector_ge: 2;
    "tsvector_strip" = strip_positions: 1;
    "tsvector_length" = length: 1;
    "tsvector_concat" = concat: 2;
    "tsvector_setweight" = set_weight: 2;
    "tsvector_setweight_by_filter" = set_weight_for_lexemes: 3;
    "tsvector_filter" = filter: 2;
    "tsvector_delete_str" = delete: 2;
    "tsvector_delete_arr" = delete_all: 2;
    "tsvector_to_array" = to_array: 1;
    "array_to_tsvector" = from_array: 1;
    "ts_match_vq" = vector_matches: 2;
    "ts_match_qv" = query_matches: 2;
    "tsquery_cmp" = query_cmp: 2;
    "tsquery_eq" = query_eq: 2;
    "tsquery_ne" = query_ne: 2;
    "tsquery_lt" = query_lt: 2;
    "tsquery_le" = query_le: 2;
    "tsquery_gt" = query_gt: 2;
    "tsquery_ge" = query_ge: 2;
    "tsquery_numnode" = node_count: 1;
    "tsquery_and" = and: 2;
    "tsquery_or" = or: 2;
    "tsquery_not" = not: 1;
    "tsquery_phrase" = phrase: 2;
    "tsquery_phrase_distance" = phrase_with_distance: 3;
    "tsq_mcontains" = contains: 2;
    "tsq_mcontained" = is_contained_in: 2;
}

pub(crate) static SET_RETURNING: SrfTable = &[("tsvector_unnest", unnest)];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PlainEnv, io};

    fn parse_datum(type_oid: crate::Oid, text: &str) -> Datum {
        io::input(type_oid, -1, text, &PlainEnv::default()).unwrap()
    }

    fn normalized_text(type_oid: crate::Oid, text: &str) -> String {
        let env = PlainEnv::default();
        io::input(type_oid, -1, text, &env)
            .and_then(|value| io::output_string(&value, type_oid, &env))
            .unwrap_or_else(|error| error.message().to_owned())
    }

    #[test]
    fn tsvector_input_is_normalized_or_rejected() {
        for (text, expected) in [
            ("1 2", "'1' '2'"),
            ("'1 \\'2' ' 3' 4 ", "' 3' '1 ''2' '4'"),
            (
                "'\\\\as' ab\\c ab\\\\c AB\\\\\\c ab\\\\\\\\c",
                "'AB\\\\c' '\\\\as' 'ab\\\\\\\\c' 'ab\\\\c' 'abc'",
            ),
            ("'w':4A,3B,2C,1D,5 a:8", "'a':8 'w':1,2C,3B,4A,5"),
            ("w:12B w:13* w:12,5,6 a:1,3* a:3 w", "'a':1,3A 'w':5,6,12B,13A"),
            ("'' '1'", "syntax error in tsvector: \"'' '1'\""),
            ("a:0", "wrong position info in tsvector: \"a:0\""),
        ] {
            assert_eq!(normalized_text(types::TSVECTOR, text), expected, "{text}");
        }
    }

    #[test]
    fn queries() {
        for (text, expected) in [
            ("!(1|!2)", "!( '1' | !'2' )"),
            ("1|2&3", "'1' | '2' & '3'"),
            ("(1|2)&3", "( '1' | '2' ) & '3'"),
            ("1&(2&(4&(5|!6)))", "'1' & '2' & '4' & ( '5' | !'6' )"),
            ("a:* & nbb:*ac | doo:a* | goo", "'a':* & 'nbb':*AC | 'doo':*A | 'goo'"),
            ("!!!b", "!!!'b'"),
            ("a <-> (b <3> c)", "'a' <-> ( 'b' <3> 'c' )"),
            ("a & b <-> c", "'a' & 'b' <-> 'c'"),
            ("a b", "syntax error in tsquery: \"a b\""),
            ("a &", "no operand in tsquery: \"a &\""),
            ("(a", "syntax error in tsquery: \"(a\""),
            ("", ""),
        ] {
            assert_eq!(normalized_text(types::TSQUERY, text), expected, "{text}");
        }
    }

    #[test]
    fn stored_form_round_trips() {
        for text in ["'a':1,3A 'w':5,6,12B,13A", "", "'x'"] {
            let Datum::TsVector(vector) = parse_datum(types::TSVECTOR, text) else { panic!() };
            let back = TsVector::from_bytes(vector.as_bytes()).unwrap();
            assert!(back.compare(&vector).is_eq());
        }
        for text in ["'1' & ( '2' | !'3':*A ) <2> '4'", ""] {
            let Datum::TsQuery(query) = parse_datum(types::TSQUERY, text) else { panic!() };
            let back = TsQuery::from_bytes(&query.to_bytes()).unwrap();
            assert_eq!(back.to_bytes(), query.to_bytes());
        }
    }

    #[test]
    fn tsvector_matches_tsquery() {
        for (vector, query, expected) in [
            ("a b:89  ca:23A,64b d:34c", "d:AC & ca:C", false),
            ("a b:89  ca:23A,64b d:34c", "d:AC & c:*CB", true),
            ("wa:1D wb:2A", "w:*D <-> w:*A", true),
            ("wa:1A wb:2D", "w:*D <-> w:*A", false),
            ("wa", "!w:*D", false),
            ("supeznova supernova", "super:*", true),
            ("1:1,4 2:2 3:3", "1 <2> 3", true),
            ("1 2", "1 <-> 2", false),
            ("q:1 x:2 y:4", "q <-> (x & y)", false),
            ("q:1 y:2 z:3", "q <-> (x | y <-> z)", true),
            ("y:1,2 q:3", "(!x | y <-> z) <-> q", true),
            ("x:1 q:2", "(!x | y <-> z) <-> q", false),
            ("x:1 y:2,4 q:3", "!x <-> y", true),
            ("x:1 y:2,4 q:3", "!(x <-> y)", false),
            ("x:1 y:2,4 q:3", "!foo", true),
            ("a:1 b:3", "a <0> a:*", true),
        ] {
            let (left, right) = (parse_datum(types::TSVECTOR, vector), parse_datum(types::TSQUERY, query));
            let found = vector_matches(arg(&[left], 0).unwrap(), arg(&[right], 0).unwrap()).unwrap();
            assert_eq!(found, expected, "{vector} @@ {query}");
        }
    }
}
