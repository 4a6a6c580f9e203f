//! RAISE and ASSERT.

use super::expression::Expression;
use super::machine::Machine;
use super::program::Raise;
use redoubt_error::{PgError, PgResult, Severity, SqlState, code};
use redoubt_sql::plpgsql::tree::{RaiseLevel, RaiseOption};
use redoubt_statement::settings::Parameter;

impl Machine<'_> {
    pub fn raise(&mut self, raise: &Raise) -> PgResult<()> {
        if raise.is_reraise {
            return Err(match self.errors_being_handled.last() {
                Some(error) => {
                    // The error already has its context line.
                    self.error_has_context = true;
                    error.clone()
                }
                None => PgError::new(
                    code::STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER,
                    "RAISE without parameters cannot be used outside an exception handler",
                ),
            });
        }
        let mut state = raise.condition.as_ref().map(|(state, _)| *state);
        let mut shown = raise.condition.as_ref().map(|(_, shown)| shown.clone());
        let mut message = match &raise.message {
            Some(format) => Some(self.format_message(format, &raise.arguments)?),
            None => None,
        };
        let mut given: Vec<(RaiseOption, String)> = Vec::new();
        for (option, value) in &raise.options {
            let value = self.evaluate(value)?;
            if value.datum.is_null() {
                let message = "RAISE statement option cannot be null";
                return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message));
            }
            let text = self.value_to_text(&value.datum, value.ty.type_oid)?;
            let twice = match option {
                RaiseOption::Errcode => state.is_some(),
                RaiseOption::Message => message.is_some(),
                other => given.iter().any(|(known, _)| known == other),
            };
            if twice {
                let message = format!("RAISE option already specified: {}", option.as_str());
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            }
            match option {
                RaiseOption::Errcode => (state, shown) = (Some(parse_sqlstate(&text)?), Some(text)),
                RaiseOption::Message => message = Some(text),
                other => given.push((*other, text)),
            }
        }
        let severity = match raise.level {
            RaiseLevel::Exception => Severity::Error,
            RaiseLevel::Warning => Severity::Warning,
            RaiseLevel::Notice => Severity::Notice,
            RaiseLevel::Info => Severity::Info,
            RaiseLevel::Log => Severity::Log,
            RaiseLevel::Debug => Severity::Debug,
        };
        let code = state.unwrap_or(match raise.level {
            RaiseLevel::Exception => code::RAISE_EXCEPTION,
            RaiseLevel::Warning => code::WARNING,
            _ => code::SUCCESSFUL_COMPLETION,
        });
        let message = message.or(shown).unwrap_or_else(|| code.as_str().to_string());
        let report = given
            .into_iter()
            .fold(PgError::report(severity, code, message), with_option)
            .routine("exec_stmt_raise");
        if raise.level == RaiseLevel::Exception {
            return Err(report);
        }
        let report = report.context(self.context_line());
        self.caller.tx.notice(report);
        Ok(())
    }

    /// Formats a RAISE message by replacing each `%` with the value of the next argument.
    fn format_message(&mut self, format: &str, arguments: &[Expression]) -> PgResult<String> {
        let mut message = String::with_capacity(format.len());
        let mut arguments = arguments.iter();
        let mut chars = format.chars().peekable();
        while let Some(c) = chars.next() {
            if c != '%' {
                message.push(c);
                continue;
            }
            if chars.next_if_eq(&'%').is_some() {
                message.push('%');
                continue;
            }
            let argument = arguments
                .next()
                .ok_or_else(|| PgError::new(code::SYNTAX_ERROR, "too few parameters specified for RAISE"))?;
            let value = self.evaluate(argument)?;
            match value.datum.is_null() {
                true => message.push_str("<NULL>"),
                false => message.push_str(&self.value_to_text(&value.datum, value.ty.type_oid)?),
            }
        }
        Ok(message)
    }

    pub fn assert(&mut self, condition: &Expression, message: Option<&Expression>) -> PgResult<()> {
        if !self.caller.tx.settings.bool(Parameter::PlpgsqlCheckAsserts) || self.eval_condition(condition)? {
            return Ok(());
        }
        let text = match message {
            None => None,
            Some(message) => {
                let value = self.evaluate(message)?;
                match value.datum.is_null() {
                    true => None,
                    false => Some(self.value_to_text(&value.datum, value.ty.type_oid)?),
                }
            }
        };
        Err(PgError::new(code::ASSERT_FAILURE, text.unwrap_or_else(|| "assertion failed".into())))
    }
}

/// Returns the SQLSTATE for a string that is either a condition name or a five-character code.
fn parse_sqlstate(text: &str) -> PgResult<SqlState> {
    let is_state = text.len() == 5 && text.bytes().all(|b| b.is_ascii_digit() || b.is_ascii_uppercase());
    if is_state {
        return Ok(SqlState::new(text));
    }
    super::conditions::codes_for_name(text).next().ok_or_else(|| {
        PgError::new(code::UNDEFINED_OBJECT, format!("unrecognized exception condition \"{text}\""))
    })
}

fn with_option(report: PgError, (option, text): (RaiseOption, String)) -> PgError {
    match option {
        RaiseOption::Detail => report.detail(text),
        RaiseOption::Hint => report.hint(text),
        RaiseOption::Column => report.column(text),
        RaiseOption::Constraint => report.constraint(text),
        RaiseOption::Datatype => report.data_type_without_schema(text),
        RaiseOption::Table => report.table_without_schema(text),
        RaiseOption::Schema => report.with_schema_name(text),
        RaiseOption::Errcode | RaiseOption::Message => report,
    }
}
