//! Identifies an SQL fragment of a PL/pgSQL body in error messages.

use redoubt_error::PgError;
use redoubt_version::Behavior;
use std::sync::Arc;

/// The syntactic role of an SQL fragment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FragmentKind {
    /// The fragment is an expression that computes a value.
    Value,
    /// An assignment, with the byte offset at which its right-hand side starts.
    Assignment(usize),
    /// A cursor argument, with its byte offset in the argument list. Errors quote the whole list.
    Argument(usize),
    /// The text that follows PERFORM.
    Perform,
    /// The fragment is a whole SQL statement.
    Statement,
}

/// The text and kind of an SQL fragment in a PL/pgSQL body, for reporting it in errors.
#[derive(Clone, Debug)]
pub(crate) struct SqlFragment {
    /// The fragment's text, as it was written.
    pub text: Arc<str>,
    pub kind: FragmentKind,
}

impl SqlFragment {
    /// Returns the context line that describes the fragment in an error.
    pub fn context_line(&self) -> String {
        let what = match self.kind {
            FragmentKind::Value | FragmentKind::Argument(_) => {
                Behavior::PlpgsqlExpressionContext.select_if_enabled("PL/pgSQL expression", "SQL expression")
            }
            FragmentKind::Assignment(_) => "PL/pgSQL assignment",
            FragmentKind::Perform => return format!("SQL statement \"SELECT {}\"", self.text),
            FragmentKind::Statement => "SQL statement",
        };
        format!("{what} \"{}\"", self.text)
    }

    /// Adds this fragment to an error. If the error has a position, the fragment becomes its internal query, because
    /// the client did not send this text. Otherwise it is added as context.
    pub fn annotate_error(&self, error: PgError) -> PgError {
        if error.fields().position.is_none() {
            return error.context(self.context_line());
        }
        match self.kind {
            FragmentKind::Perform => {
                error.shift_error_position("SELECT ".len()).in_internal_query(format!("SELECT {}", self.text))
            }
            FragmentKind::Argument(at) => error.shift_error_position(at).in_internal_query(&*self.text),
            _ => error.in_internal_query(&*self.text),
        }
    }
}
