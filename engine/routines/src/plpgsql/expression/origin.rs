//! How errors name a piece of SQL.

use redoubt_error::PgError;
use redoubt_version::Behavior;
use std::sync::Arc;

/// What a piece of SQL is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// An expression.
    Value,
    /// An assignment; its value begins at this byte.
    Assignment(usize),
    /// An argument of a cursor. Errors quote the whole list, in which it begins at this byte.
    Argument(usize),
    /// What stands behind PERFORM.
    Perform,
    /// A whole statement.
    Statement,
}

/// The text that an error is about.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    /// As it was written.
    pub text: Arc<str>,
    pub form: Form,
}

impl Origin {
    /// What the context of an error calls it.
    pub fn described(&self) -> String {
        let what = match self.form {
            Form::Value | Form::Argument(_) => {
                Behavior::PlpgsqlExpressionContext.choose("PL/pgSQL expression", "SQL expression")
            }
            Form::Assignment(_) => "PL/pgSQL assignment",
            Form::Perform => return format!("SQL statement \"SELECT {}\"", self.text),
            Form::Statement => "SQL statement",
        };
        format!("{what} \"{}\"", self.text)
    }

    /// An error of it: a position is one in its text, which the client has not sent.
    pub fn blame(&self, error: PgError) -> PgError {
        if error.fields().position.is_none() {
            return error.context(self.described());
        }
        match self.form {
            Form::Perform => {
                error.moved_by("SELECT ".len()).in_internal_query(format!("SELECT {}", self.text))
            }
            Form::Argument(at) => error.moved_by(at).in_internal_query(&*self.text),
            _ => error.in_internal_query(&*self.text),
        }
    }
}
