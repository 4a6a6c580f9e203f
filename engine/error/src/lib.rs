//! The one error type that SQL clients see, and PostgreSQL's SQLSTATE codes.
//!
//! Everything above the page engine reports failures as [`PgError`]; the wire front end turns its
//! fields into an `ErrorResponse` (PostgreSQL documentation, "Error and Notice Message Fields").
//! The crate stands alone, so that the statement layer can report positions without importing
//! any other part of the engine.

mod class;
pub mod corruption;
mod sqlstate;

pub use class::{ErrorClass, propagate_transient_error};
pub use sqlstate::{SqlState, code};

use std::fmt;
use std::panic::Location;

/// The severity level of a report. `Error` aborts the statement and `Fatal` ends the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Developer detail, hidden by the default `client_min_messages`.
    Debug,
    /// A message for the server log.
    Log,
    /// Information that is sent to the client regardless of `client_min_messages`.
    Info,
    /// Helpful information, such as a skipped `IF EXISTS`.
    Notice,
    /// A likely mistake. The statement is still executed.
    Warning,
    /// The statement failed; the transaction is aborted.
    Error,
    /// The session ends.
    Fatal,
    /// The server goes down.
    Panic,
}

impl Severity {
    /// The word PostgreSQL prints for this severity.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Debug => "DEBUG",
            Severity::Log => "LOG",
            Severity::Info => "INFO",
            Severity::Notice => "NOTICE",
            Severity::Warning => "WARNING",
            Severity::Error => "ERROR",
            Severity::Fatal => "FATAL",
            Severity::Panic => "PANIC",
        }
    }
}

/// An error or notice report with PostgreSQL's fields.
///
/// The payload is boxed so that `Result<T, PgError>` stays one word wide on hot paths.
#[derive(Clone, PartialEq, Eq)]
pub struct PgError(Box<Report>);

/// The fields of a report; see [`PgError`] for the builder methods that fill them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The severity level.
    pub severity: Severity,
    /// The five-character SQLSTATE.
    pub code: SqlState,
    /// Primary message, in PostgreSQL's wording.
    pub message: String,
    /// Secondary message with more detail.
    pub detail: Option<String>,
    /// A suggestion for fixing the problem.
    pub hint: Option<String>,
    /// Byte offset (0-based) into the statement's text. The wire layer converts it to a 1-based character position.
    pub position: Option<usize>,
    /// The call context, one line per level.
    pub context: Option<String>,
    /// The name of the schema that the error is about.
    pub schema: Option<String>,
    /// The name of the table that the error is about.
    pub table: Option<String>,
    /// The name of the column that the error is about.
    pub column: Option<String>,
    /// The name of the data type that the error is about.
    pub data_type: Option<String>,
    /// The name of the constraint that the error is about.
    pub constraint: Option<String>,
    /// The internally generated query (such as one in a function) that the report refers to, and the byte offset in it.
    pub internal_query: Option<(String, Option<usize>)>,
    /// Whether the error must end the statement even in contexts that tolerate invalid input (soft errors).
    pub is_hard_error: bool,
    /// Whether the error reports corruption of stored data. The SQLSTATE alone does not show that: RAISE and remote
    /// servers can produce any code, and temporary files are not stored data.
    pub is_corruption: bool,
    /// Whether the log omits the running statement from this report's entry.
    pub hides_statement: bool,
    /// The location in the server's source code that created the report.
    pub source: SourceLocation,
}

/// The source code location that created a report. It is ignored when reports are compared for equality.
#[derive(Clone, Copy, Debug, Eq)]
pub struct SourceLocation {
    location: &'static Location<'static>,
    routine: Option<&'static str>,
}

impl PartialEq for SourceLocation {
    fn eq(&self, _: &SourceLocation) -> bool {
        true
    }
}

impl SourceLocation {
    /// The source file.
    pub fn file(&self) -> &'static str {
        self.location.file()
    }

    /// The line number in the source file.
    pub fn line(&self) -> u32 {
        self.location.line()
    }

    /// The name of the source file's module.
    pub fn module(&self) -> &'static str {
        self.file().rsplit('/').next().unwrap_or_default().trim_end_matches(".rs")
    }

    /// The routine name set by [`PgError::routine`].
    pub fn routine(&self) -> Option<&'static str> {
        self.routine
    }
}

impl PgError {
    /// Creates an `ERROR` report with a SQLSTATE and a primary message.
    #[track_caller]
    pub fn new(code: SqlState, message: impl Into<String>) -> Self {
        Self::report(Severity::Error, code, message)
    }

    /// Creates a report of the given severity.
    #[track_caller]
    pub fn report(severity: Severity, code: SqlState, message: impl Into<String>) -> Self {
        PgError(Box::new(Report {
            severity,
            code,
            message: message.into(),
            detail: None,
            hint: None,
            position: None,
            context: None,
            schema: None,
            table: None,
            column: None,
            data_type: None,
            constraint: None,
            internal_query: None,
            is_hard_error: false,
            is_corruption: false,
            hides_statement: false,
            source: SourceLocation { location: Location::caller(), routine: None },
        }))
    }

    /// Creates a `0A000` error that names a feature that is not implemented yet.
    #[track_caller]
    pub fn unsupported(feature: impl fmt::Display) -> Self {
        Self::new(code::FEATURE_NOT_SUPPORTED, format!("{feature} is not supported yet"))
    }

    /// Creates an `XX000` error, for a condition that should be impossible but does not justify a crash.
    #[track_caller]
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(code::INTERNAL_ERROR, message)
    }

    /// Creates an `XX001` error for corrupted stored data. The corruption is also shown in the server's status.
    #[track_caller]
    pub fn data_corrupted(message: impl Into<String>) -> Self {
        let mut error = Self::new(code::DATA_CORRUPTED, message);
        error.0.is_corruption = true;
        error
    }

    /// Creates an `XX002` error for a corrupted stored index. The corruption is also shown in the server's status.
    #[track_caller]
    pub fn index_corrupted(message: impl Into<String>) -> Self {
        let mut error = Self::new(code::INDEX_CORRUPTED, message);
        error.0.is_corruption = true;
        error
    }

    /// Sets the routine name to that of the PostgreSQL function that raises the same error, for drivers that depend on
    /// the name.
    pub fn routine(mut self, name: &'static str) -> Self {
        self.0.source.routine = Some(name);
        self
    }

    /// Omits the running statement from the report's log entry, because the message has it or must not reveal it.
    pub fn hide_statement(mut self) -> Self {
        self.0.hides_statement = true;
        self
    }

    /// Adds the DETAIL line.
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.0.detail = Some(detail.into());
        self
    }

    /// Adds the HINT line.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    /// Sets the error position, a byte offset into the statement, unless the error already has one.
    pub fn at(mut self, position: Option<usize>) -> Self {
        if self.0.position.is_none() {
            self.0.position = position;
        }
        self
    }

    /// Appends a line to the CONTEXT field.
    pub fn context(mut self, line: impl Into<String>) -> Self {
        let line = line.into();
        self.0.context = Some(match self.0.context.take() {
            Some(before) => format!("{before}\n{line}"),
            None => line,
        });
        self
    }

    /// Sets the schema and table name fields.
    pub fn table(mut self, schema: impl Into<String>, table: impl Into<String>) -> Self {
        self.0.schema = Some(schema.into());
        self.0.table = Some(table.into());
        self
    }

    /// Sets the table name field without a schema name.
    pub fn table_without_schema(mut self, table: impl Into<String>) -> Self {
        self.0.table = Some(table.into());
        self
    }

    /// Sets only the schema name field.
    pub fn with_schema_name(mut self, schema: impl Into<String>) -> Self {
        self.0.schema = Some(schema.into());
        self
    }

    /// Sets the data type name field without a schema name.
    pub fn data_type_without_schema(mut self, data_type: impl Into<String>) -> Self {
        self.0.data_type = Some(data_type.into());
        self
    }

    /// Sets the schema and data type name fields.
    pub fn data_type(mut self, schema: impl Into<String>, data_type: impl Into<String>) -> Self {
        self.0.schema = Some(schema.into());
        self.0.data_type = Some(data_type.into());
        self
    }

    /// Attributes the report to an internally generated query. Any position set so far becomes a position in that
    /// query.
    pub fn in_internal_query(mut self, query: impl Into<String>) -> Self {
        let position = self.0.position.take();
        self.0.internal_query.get_or_insert_with(|| (query.into(), position));
        self
    }

    /// Advances the error position by `bytes`, for when the parsed text was a substring of a larger text.
    pub fn shift_error_position(mut self, bytes: usize) -> Self {
        self.0.position = self.0.position.map(|position| position + bytes);
        self
    }

    /// Sets the column name field.
    pub fn column(mut self, column: impl Into<String>) -> Self {
        self.0.column = Some(column.into());
        self
    }

    /// Sets the constraint name field.
    pub fn constraint(mut self, constraint: impl Into<String>) -> Self {
        self.0.constraint = Some(constraint.into());
        self
    }

    /// Marks the error as one that must end the statement even where invalid input is tolerated. Use it for an error
    /// that occurs while a value is parsed but does not mean that the value is invalid.
    pub fn into_hard_error(mut self) -> Self {
        self.0.is_hard_error = true;
        self
    }

    /// Changes the severity, for reports that start as errors and are sent as `FATAL`.
    pub fn with_severity(mut self, severity: Severity) -> Self {
        self.0.severity = severity;
        self
    }

    /// The SQLSTATE.
    pub fn code(&self) -> SqlState {
        self.0.code
    }

    /// The primary message.
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns all fields of the report.
    pub fn fields(&self) -> &Report {
        &self.0
    }
}

impl fmt::Debug for PgError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PgError({} {}: {})", self.0.severity.as_str(), self.0.code, self.0.message)
    }
}

impl fmt::Display for PgError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:  {} ({})", self.0.severity.as_str(), self.0.message, self.0.code)
    }
}

impl std::error::Error for PgError {}

/// The result type of every operation whose error can be sent to a client.
pub type PgResult<T> = Result<T, PgError>;
