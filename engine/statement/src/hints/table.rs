//! The hint table, `hint_plan.hints`. Version 1.5 of the extension identifies a statement in it by its text, and
//! version 1.8 by its query identifier.

use crate::in_use::StatementCallerKind;
use crate::pipeline::StatementOrigin;
use crate::scope::StatementScope;
use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_catalog::Relation;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{ArrayValue, Datum, types};
use redoubt_sql::lexer::{byte_range, lex};
use std::ops::Range;
use std::sync::Arc;

// The operators are qualified so that the session's search path cannot affect them. A row for this application takes
// precedence, then the longer text.
const HINTS_BY_TEXT_SQL: &str = "SELECT hints FROM ONLY hint_plan.hints WHERE norm_query_string OPERATOR(pg_catalog.=) ANY ($1) \
    AND (application_name OPERATOR(pg_catalog.=) $2 OR application_name OPERATOR(pg_catalog.=) '') \
    ORDER BY application_name DESC, pg_catalog.length(norm_query_string) DESC LIMIT 1";
const HINTS_BY_QUERY_ID_SQL: &str = "SELECT hints FROM ONLY hint_plan.hints WHERE query_id OPERATOR(pg_catalog.=) $1 \
    AND (application_name OPERATOR(pg_catalog.=) $2 OR application_name OPERATOR(pg_catalog.=) '') \
    ORDER BY application_name DESC LIMIT 1";

/// The query text that the client sent, which may contain several statements, and the position of the current statement
/// in it.
#[derive(Clone)]
pub(crate) struct ClientQueryText {
    text: Arc<str>,
    /// A byte offset in the text that lies within the current statement.
    statement_offset: usize,
    /// The function call depth at which the statement runs. The statements of routines that it calls have their own
    /// texts.
    call_depth: u32,
}

impl Transaction<'_> {
    /// Whether hints are looked up in `pg_hint_plan`'s hint table. If so, plans must not be reused by statement text,
    /// because the hint table may have changed.
    #[inline]
    pub fn uses_hint_table(self) -> bool {
        self.settings.bool(Parameter::HintPlanEnableHintTable)
    }

    /// Records that the statement at the given byte offset of `text` will be planned next.
    #[inline]
    pub fn record_statement_text(self, text: &str, statement_offset: usize) {
        if self.uses_hint_table() {
            let call_depth = self.state.modes.call_depth.get();
            self.state.libraries.hinted_text.replace(Some(ClientQueryText {
                text: text.into(),
                statement_offset,
                call_depth,
            }));
        }
    }

    /// Returns a statement's hints from the hint table.
    pub(super) fn stored_hints(
        self,
        table: &Relation,
        origin: StatementOrigin<'_>,
    ) -> PgResult<Option<String>> {
        let noted = self.state.libraries.hinted_text.borrow().clone();
        let keys = match (origin, noted) {
            (StatementOrigin::Routine(Some(text)), _) => self.hint_table_keys(text, 0)?,
            (StatementOrigin::Client, Some(noted))
                if noted.call_depth == self.state.modes.call_depth.get() =>
            {
                self.hint_table_keys(&noted.text, noted.statement_offset)?
            }
            _ => None,
        };
        let Some((identifier, texts)) = keys else { return Ok(None) };
        let (query, key_type, key) = if table.desc.position("query_id").is_some() {
            (HINTS_BY_QUERY_ID_SQL, types::INT8, Datum::Int8(identifier))
        } else {
            let texts = texts.iter().map(|text| Datum::text(text.as_str())).collect();
            (
                HINTS_BY_TEXT_SQL,
                types::TEXT_ARRAY,
                Datum::Array(Arc::new(ArrayValue::from_elems(types::TEXT, texts))),
            )
        };
        let application = Datum::text(&*self.settings.text(Parameter::ApplicationName));
        let (plan, mut found) = (self.internal_plan(query, &[key_type, types::TEXT])?, None);
        StatementScope::current(self)?.run_plan_with_callback(
            &plan,
            &[key, application],
            StatementCallerKind::Nested,
            1,
            &mut |row| {
                if let [Datum::Text(hints)] = row {
                    found = Some(hints.to_string());
                }
                Ok(())
            },
        )?;
        Ok(found)
    }

    /// Returns the keys for looking up the statement at byte offset `at` in the hint table. They are its query
    /// identifier, and the normalized forms of its text that a hint may be stored under.
    fn hint_table_keys(self, text: &str, at: usize) -> PgResult<Option<(i64, Vec<String>)>> {
        let statements = propagate_transient_error(redoubt_sql::parse(text))?.unwrap_or_default();
        let statement = statements.iter().find(|statement| at < statement.text_range.end);
        let ranges =
            statement.and_then(|found| Some((found.text_range.clone(), found.plannable_text_range()?)));
        let Some((own, planned)) = ranges else { return Ok(None) };
        let query = &text[planned.clone()];
        let Some((identifier, numbered)) = self.host.normalized_statement(query) else { return Ok(None) };
        let normalized = replace_constants_with_question_marks(
            &numbered,
            find_parameters(query).map(|(_, number)| number).max(),
        );
        let whole = if statements.len() == 1 { 0..text.len() } else { own.clone() };
        let mut texts = Vec::new();
        for around in [&planned, &own, &whole] {
            let key =
                [&text[around.start..planned.start], normalized.as_str(), &text[planned.end..around.end]]
                    .concat();
            let key = key.trim().trim_end_matches(';');
            texts.extend([key.to_string(), format!("{key};")]);
        }
        Ok(Some((identifier, texts)))
    }
}

/// Returns the byte range and number of each `$n` parameter in the text.
fn find_parameters(text: &str) -> impl Iterator<Item = (Range<usize>, u64)> {
    lex(text).tokens.into_iter().filter_map(move |token| {
        let range = byte_range(token.span);
        let number: u64 = text[range.clone()].strip_prefix('$')?.parse().ok()?;
        Some((range, number))
    })
}

/// In a normalized statement, replaces each `$n` that stands for a constant with `?`. Those are the parameters numbered
/// above `last_own`, the highest parameter number in the original statement.
fn replace_constants_with_question_marks(numbered: &str, last_own: Option<u64>) -> String {
    let (mut text, mut from) = (String::new(), 0);
    for (range, _) in find_parameters(numbered).filter(|(_, number)| Some(*number) > last_own) {
        text.extend([&numbered[from..range.start], "?"]);
        from = range.end;
    }
    text + &numbered[from..]
}
