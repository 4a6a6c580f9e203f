//! The common cases of the most used transition functions. The executor computes these inline, without building a call
//! context or moving the state.

use super::{AggState, numeric, simple};
use crate::{Datum, Oid};
use std::cmp::Ordering;

/// A transition function with at most one argument, whose common cases [`InlineTransition::try_advance`] computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InlineTransition {
    /// `count(*)`.
    CountRows,
    /// `count(x)`.
    CountValues,
    /// `sum` of `int2` or `int4`.
    IntegerSum,
    /// `avg` of `int2` or `int4`.
    IntegerAverage,
    /// `sum` or `avg` of `int8`.
    Int8Sum,
    /// `sum` of `float8`.
    Float8Sum,
    /// `sum` or `avg` of `numeric`.
    NumericSum,
    /// `min` of integers, `float8`, `numeric`, dates, timestamps, or text in code point order.
    Min,
    /// `max` of the same types.
    Max,
}

impl InlineTransition {
    /// Returns the inline form of a built-in transition function, if it has one. `uses_collation` says whether the call
    /// orders strings other than by code point.
    pub fn for_function_oid(proc_oid: Oid, uses_collation: bool) -> Option<Self> {
        Some(match proc_oid {
            1219 => Self::CountRows,
            2804 => Self::CountValues,
            1840 | 1841 => Self::IntegerSum,
            1962 | 1963 => Self::IntegerAverage,
            2746 => Self::Int8Sum,
            218 => Self::Float8Sum,
            2858 => Self::NumericSum,
            // text_larger and text_smaller.
            458 | 459 if uses_collation => return None,
            // For text, int2, int4, int8, float8, numeric, date, timestamp and timestamptz.
            459 | 771 | 769 | 1237 | 224 | 1766 | 1139 | 2035 | 1195 => Self::Min,
            458 | 770 | 768 | 1236 | 223 | 1767 | 1138 | 2036 | 1196 => Self::Max,
            _ => return None,
        })
    }

    /// Adds `arg` to the state, without changing [`AggState::heap_bytes`]. Returns false if the state is unchanged and
    /// the transition function must be called instead, which is always so for a NULL state and for errors.
    #[inline(always)]
    pub fn try_advance(self, state: &mut AggState, arg: &Datum) -> bool {
        match (self, state, arg) {
            (Self::CountValues, state, Datum::Null) => !state.is_null(),
            (Self::CountRows | Self::CountValues, state, _) => match state {
                AggState::Value(Datum::Int8(count)) if *count < i64::MAX => {
                    *count += 1;
                    true
                }
                _ => false,
            },
            (Self::IntegerSum, state, Datum::Int4(value)) => try_add_integer(state, (*value).into()),
            (Self::IntegerSum, state, Datum::Int2(value)) => try_add_integer(state, (*value).into()),
            (Self::IntegerAverage, state, Datum::Int4(value)) => {
                simple::try_add_to_average(state, (*value).into())
            }
            (Self::IntegerAverage, state, Datum::Int2(value)) => {
                simple::try_add_to_average(state, (*value).into())
            }
            (Self::Int8Sum, state, Datum::Int8(value)) => numeric::try_add_int8(state, *value),
            (Self::NumericSum, state, Datum::Numeric(value)) => numeric::try_add_numeric(state, value),
            (Self::Float8Sum, AggState::Value(Datum::Float8(sum)), Datum::Float8(value))
                if (*sum + value).is_finite() =>
            {
                *sum += value;
                true
            }
            (_, state, Datum::Null) => !state.is_null(),
            (Self::Min, AggState::Value(best), _) => try_update_min_max(best, arg, Ordering::Less),
            (Self::Max, AggState::Value(best), _) => try_update_min_max(best, arg, Ordering::Greater),
            _ => false,
        }
    }
}

#[inline(always)]
fn try_add_integer(state: &mut AggState, value: i64) -> bool {
    let AggState::Value(Datum::Int8(sum)) = state else { return false };
    *sum = sum.wrapping_add(value);
    true
}

/// Replaces `best` by `value` if `value` compares with it as `better`. Of two equal values that can be told apart, such
/// as `1.0` and `1.00`, the later one is kept.
#[inline(always)]
fn try_update_min_max(best: &mut Datum, value: &Datum, better: Ordering) -> bool {
    match (best, value) {
        (Datum::Int2(best), Datum::Int2(value)) => keep_best(best, *value, better),
        (Datum::Int4(best), Datum::Int4(value)) | (Datum::Date(best), Datum::Date(value)) => {
            keep_best(best, *value, better)
        }
        (Datum::Int8(best), Datum::Int8(value))
        | (Datum::Timestamp(best), Datum::Timestamp(value))
        | (Datum::TimestampTz(best), Datum::TimestampTz(value)) => keep_best(best, *value, better),
        (Datum::Float8(best), Datum::Float8(value)) => match value.partial_cmp(best) {
            Some(order) if order == better.reverse() => {}
            Some(_) => *best = *value,
            None => return false,
        },
        (Datum::Numeric(best), Datum::Numeric(value)) => {
            if (**value).cmp(best) != better.reverse() {
                *best = value.clone();
            }
        }
        (Datum::Text(best), Datum::Text(value)) => {
            if value.as_bytes().cmp(best.as_bytes()) == better {
                // The caller charges the length of a text state to its memory reservation.
                if value.len() != best.len() {
                    return false;
                }
                *best = value.clone();
            }
        }
        _ => return false,
    }
    true
}

#[inline(always)]
fn keep_best<T: Ord>(best: &mut T, value: T, better: Ordering) {
    if value.cmp(best) == better {
        *best = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aggregate::{final_function, transition_function};
    use crate::{CallContext, PlainEnv, find_builtin_by_prosrc, io, types};

    const INTEGERS: &[&str] = &["-32768", "0", "7", "32767"];
    const FLOATS: &[&str] = &["0", "-0", "1.5", "NaN", "-Infinity", "1e300"];
    const NUMERICS: &[&str] = &["0.00", "1.0", "1.00", "-20000.25", "NaN", "9999999999999999.99", "1e30"];
    const TEXTS: &[&str] = &["", "a", "b", "a ", "é"];
    const DATES: &[&str] = &["1999-12-31", "2000-01-02", "infinity"];

    /// Runs a transition function on every sequence of three samples, with and without its inline form.
    fn check(
        proc_oid: Oid,
        symbol: &str,
        final_symbol: Option<&str>,
        initial: &Datum,
        type_oid: Oid,
        samples: &[&str],
    ) {
        let env = PlainEnv::default();
        let context = CallContext::new(&env);
        let inline = InlineTransition::for_function_oid(proc_oid, false).unwrap();
        let values = Vec::from_iter(samples.iter().map(|text| io::input(type_oid, -1, text, &env).unwrap()));
        let call = |state: &mut AggState, value: &Datum| match transition_function(symbol) {
            Some(function) => function(&context, state, std::slice::from_ref(value)).unwrap(),
            None if state.is_null() => *state = AggState::Value(value.clone()),
            None => {
                let args = [state.to_datum().unwrap(), value.clone()];
                *state = AggState::Value(find_builtin_by_prosrc(symbol).unwrap()(&context, &args).unwrap());
            }
        };
        let result = |state: &AggState| match final_symbol {
            Some(symbol) => format!("{:?}", final_function(symbol).unwrap()(&context, state, &[]).unwrap()),
            None => format!("{:?}", state.to_datum()),
        };
        let (count, mut inlined_rows) = (values.len(), 0);
        for sequence in 0..count.pow(3) {
            let (mut fast, mut slow) = (AggState::Value(initial.clone()), AggState::Value(initial.clone()));
            for value in [sequence, sequence / count, sequence / count / count].map(|at| &values[at % count])
            {
                let bytes = fast.heap_bytes();
                if inline.try_advance(&mut fast, value) {
                    assert_eq!(fast.heap_bytes(), bytes);
                    inlined_rows += 1;
                } else {
                    call(&mut fast, value);
                }
                call(&mut slow, value);
                assert_eq!(result(&fast), result(&slow), "{symbol} of {value:?}");
            }
        }
        assert!(inlined_rows > 0, "{symbol} is never computed inline");
    }

    #[test]
    fn inline_transitions_match_their_functions() {
        let zeros = Datum::Array(crate::ArrayValue::from_elems(types::INT8, vec![Datum::Int8(0); 2]).into());
        check(1219, "int8inc", None, &Datum::Int8(0), types::TEXT, TEXTS);
        check(2804, "int8inc_any", None, &Datum::Int8(0), types::TEXT, TEXTS);
        check(1840, "int2_sum", None, &Datum::Null, types::INT2, INTEGERS);
        check(1841, "int4_sum", None, &Datum::Null, types::INT4, INTEGERS);
        check(1962, "int2_avg_accum", Some("int8_avg"), &zeros, types::INT2, INTEGERS);
        check(1963, "int4_avg_accum", Some("int8_avg"), &zeros, types::INT4, INTEGERS);
        check(2746, "int8_avg_accum", Some("numeric_poly_avg"), &Datum::Null, types::INT8, INTEGERS);
        check(218, "float8pl", None, &Datum::Null, types::FLOAT8, FLOATS);
        check(2858, "numeric_avg_accum", Some("numeric_avg"), &Datum::Null, types::NUMERIC, NUMERICS);
        for (min_oid, max_oid, prefix, type_oid, samples) in [
            (459, 458, "text_", types::TEXT, TEXTS),
            (771, 770, "int2", types::INT2, INTEGERS),
            (769, 768, "int4", types::INT4, INTEGERS),
            (1237, 1236, "int8", types::INT8, INTEGERS),
            (224, 223, "float8", types::FLOAT8, FLOATS),
            (1766, 1767, "numeric_", types::NUMERIC, NUMERICS),
            (1139, 1138, "date_", types::DATE, DATES),
            (2035, 2036, "timestamp_", types::TIMESTAMP, DATES),
            (1195, 1196, "timestamp_", types::TIMESTAMPTZ, DATES),
        ] {
            check(min_oid, &format!("{prefix}smaller"), None, &Datum::Null, type_oid, samples);
            check(max_oid, &format!("{prefix}larger"), None, &Datum::Null, type_oid, samples);
        }
    }
}
