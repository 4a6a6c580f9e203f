//! Behavioral properties of functions: those declared in `pg_proc`, and those known about built-in implementations.
//!
//! A built-in implementation is identified by its symbol, so renaming the function or creating a user function with the
//! same name has no effect. `redoubt_analyze::properties` computes the same properties for whole expressions.

use crate::rows::PgProc;
use redoubt_functions::{Oid, types};
use redoubt_version::is_built_in;
use rustc_hash::FxHashMap;
use std::sync::LazyLock;

/// A function's volatility: how long the same arguments are guaranteed to give the same result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volatility {
    /// The same arguments always give the same result.
    Immutable,
    /// The same arguments give the same result within a statement.
    Stable,
    /// The result may differ on every call.
    Volatile,
}

impl Volatility {
    /// Converts from a `pg_proc.provolatile` letter.
    pub fn from_letter(letter: char) -> Self {
        match letter {
            'i' => Self::Immutable,
            's' => Self::Stable,
            _ => Self::Volatile,
        }
    }

    /// Returns the `pg_proc.provolatile` letter.
    pub fn letter(self) -> char {
        match self {
            Self::Immutable => 'i',
            Self::Stable => 's',
            Self::Volatile => 'v',
        }
    }
}

/// The state that a function call reads or changes besides its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionEffect {
    /// The call may do anything that its volatility allows, except run queries.
    Unknown,
    /// The call reads settings or the catalogs, and changes nothing.
    ReadsSettings,
    /// The call neither affects nor is affected by anything else that the statement does.
    Independent,
    /// The call returns the next value of a series, as `nextval` does. This only requires that such calls be evaluated
    /// in order.
    GeneratesNextValue,
    /// The call runs user code or a query, which may do anything.
    RunsQueries,
}

/// The conditions under which a function call can raise an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
    /// The call never fails on arguments of the types that it accepts.
    Never,
    /// The call fails only if the result has more digits than `numeric` can hold.
    NumericOverflow,
    /// The call fails only if the second argument, a LIKE pattern, ends with its escape character.
    TrailingEscape,
    /// The call can fail. The main cause is that its last argument, a divisor, is zero.
    DivisionByZero,
    /// The call may fail; the conditions are unknown.
    MayFail,
}

/// A function's volatility, side effects and failure conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FunctionProperties {
    /// The declared volatility.
    pub volatility: Volatility,
    /// Whether the function is implemented by the server or a built-in extension, rather than by user code.
    pub is_native: bool,
    /// Whether the function reveals nothing about its arguments except through its result.
    pub is_leakproof: bool,
    /// The state that the function reads or changes besides its arguments.
    pub effect: FunctionEffect,
    /// The conditions under which the function can fail.
    pub failure_mode: FailureMode,
}

impl FunctionProperties {
    /// Returns the properties of a built-in operation that has no `pg_proc` row.
    pub fn native(volatility: Volatility) -> Self {
        let (effect, failure_mode) = (FunctionEffect::Unknown, FailureMode::MayFail);
        Self { volatility, is_native: true, is_leakproof: false, effect, failure_mode }
    }

    /// Whether the function is declared VOLATILE.
    pub fn is_volatile(self) -> bool {
        self.volatility == Volatility::Volatile
    }

    /// Whether the function is declared IMMUTABLE.
    pub fn is_immutable(self) -> bool {
        self.volatility == Volatility::Immutable
    }
}

/// The symbols of the built-in functions that have each known effect. Extension symbols are listed without their
/// argument types.
const SYMBOLS_BY_EFFECT: [(FunctionEffect, &str); 4] = [
    (
        FunctionEffect::ReadsSettings,
        "show_config_by_name show_config_by_name_missing_ok text_concat text_format text_format_nv
         extract_timestamptz timestamptz_part timestamp_to_char timestamptz_to_char interval_to_char
         numeric_to_char int4_to_char int8_to_char float4_to_char float8_to_char
         pg_trgm:similarity_op pg_trgm:word_similarity_op pg_trgm:word_similarity_commutator_op
         pg_trgm:strict_word_similarity_op pg_trgm:strict_word_similarity_commutator_op",
    ),
    (
        FunctionEffect::Independent,
        "now gen_random_uuid uuidv7 uuidv7_interval pgcrypto:gen_random_uuid uuid-ossp:uuid_generate_v4",
    ),
    (
        FunctionEffect::GeneratesNextValue,
        "nextval_oid clock_timestamp drandom int4random int8random numeric_random",
    ),
    (
        FunctionEffect::RunsQueries,
        "query_to_xml query_to_xmlschema query_to_xml_and_xmlschema cursor_to_xml cursor_to_xmlschema
         table_to_xml table_to_xmlschema table_to_xml_and_xmlschema
         schema_to_xml schema_to_xmlschema schema_to_xml_and_xmlschema
         database_to_xml database_to_xmlschema database_to_xml_and_xmlschema
         ts_stat1 ts_stat2 tsquery_rewrite_query crosstab crosstab_hash
         tablefunc:crosstab tablefunc:crosstab2 tablefunc:crosstab3 tablefunc:crosstab4 tablefunc:connectby",
    ),
];

/// For each known failure mode, the C symbols of the built-in functions that have it. Leakproof functions never fail
/// and need no entry. A `*` in a symbol expands to the name of each of the six comparison operators.
const SYMBOLS_BY_FAILURE_MODE: [(FailureMode, &str); 4] = [
    (
        FailureMode::Never,
        "numeric_* enum_* jsonb_* array_* range_* multirange_* tsvector_* tsquery_* citext:citext_*
         date_*_timestamp date_*_timestamptz timestamp_*_date timestamp_*_timestamptz
         timestamptz_*_date timestamptz_*_timestamp
         lower upper rtrim1 citext:citext_to_text jsonb_object_field jsonb_object_field_text jsonb_contains
         range_overlaps range_contains range_contained_by range_contains_elem elem_contained_by_range
         arraycontains arraycontained arrayoverlap jsonb_exists ts_match_vq ts_match_qv",
    ),
    (FailureMode::NumericOverflow, "numeric_add numeric_sub numeric_mul"),
    (FailureMode::TrailingEscape, "textlike textnlike"),
    (
        FailureMode::DivisionByZero,
        "int2div int24div int28div int42div int4div int48div int82div int84div int8div int2mod int4mod int8mod
         float4div float48div float84div float8div numeric_div numeric_div_trunc numeric_mod interval_div
         cash_div_cash cash_div_flt4 cash_div_flt8 cash_div_int2 cash_div_int4 cash_div_int8
         point_div box_div path_div_pt circle_div_pt",
    ),
];

fn index_by_symbol<T: Copy>(table: &[(T, &str)]) -> FxHashMap<String, T> {
    let mut found = FxHashMap::default();
    for (property, symbols) in table {
        for symbol in symbols.split_whitespace() {
            found.extend(
                ["eq", "ne", "lt", "le", "gt", "ge"].map(|test| (symbol.replace('*', test), *property)),
            );
        }
    }
    found
}

impl PgProc {
    /// Whether the function is declared VOLATILE.
    pub fn is_volatile(&self) -> bool {
        Volatility::from_letter(self.provolatile) == Volatility::Volatile
    }

    /// Returns the function's behavioral properties.
    pub fn properties(&self) -> FunctionProperties {
        /// The OIDs of the languages `internal` and `c`.
        const NATIVE_LANGUAGES: [Oid; 2] = [12, 13];
        static EFFECT_BY_SYMBOL: LazyLock<FxHashMap<String, FunctionEffect>> =
            LazyLock::new(|| index_by_symbol(&SYMBOLS_BY_EFFECT));
        static FAILURE_MODE_BY_SYMBOL: LazyLock<FxHashMap<String, FailureMode>> =
            LazyLock::new(|| index_by_symbol(&SYMBOLS_BY_FAILURE_MODE));
        let volatility = Volatility::from_letter(self.provolatile);
        let declared =
            FunctionProperties { is_leakproof: self.proleakproof, ..FunctionProperties::native(volatility) };
        if !is_built_in(self.oid) && !NATIVE_LANGUAGES.contains(&self.prolang) {
            return FunctionProperties { is_native: false, effect: FunctionEffect::RunsQueries, ..declared };
        }
        let symbol = self.prosrc.split_once('(').map_or(&*self.prosrc, |(name, _)| name);
        // These functions are STABLE only because they read the time zone, the date style or the text search
        // configuration.
        let reads_settings = volatility == Volatility::Stable
            && is_built_in(self.oid)
            && [types::DATE, types::TIMESTAMP, types::TIMESTAMPTZ, types::INTERVAL, types::TSQUERY]
                .contains(&self.prorettype);
        let effect =
            EFFECT_BY_SYMBOL.get(symbol).copied().or(reads_settings.then_some(FunctionEffect::ReadsSettings));
        let failure = if self.proleakproof {
            Some(FailureMode::Never)
        } else {
            FAILURE_MODE_BY_SYMBOL.get(symbol).copied()
        };
        FunctionProperties {
            effect: effect.unwrap_or(FunctionEffect::Unknown),
            failure_mode: failure.unwrap_or(FailureMode::MayFail),
            ..declared
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_built_in_symbols_exist_in_pg_proc() {
        let facts = [include_str!("../facts/pg_proc.tsv"), include_str!("../facts/18/pg_proc.tsv")];
        let fields = rustc_hash::FxHashSet::from_iter(facts.iter().flat_map(|file| file.split('\t')));
        for symbol in index_by_symbol(&SYMBOLS_BY_EFFECT)
            .into_keys()
            .chain(index_by_symbol(&SYMBOLS_BY_FAILURE_MODE).into_keys())
        {
            let is_extensions = symbol.contains(':') || symbol.starts_with("crosstab");
            assert!(is_extensions || fields.contains(&*symbol), "{symbol}");
        }
    }
}
