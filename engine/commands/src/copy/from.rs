//! COPY FROM: inserts the input rows into a table.
//!
//! The rows go through a parameterized INSERT, which is planned as usual. The executor receives one set of parameters
//! per row. Where possible, a long COPY gives the executor ready-made tuples instead (see `read_ahead`).

use super::CopyTarget;
use super::binary::{BinaryRowReader, fields_of_row};
use super::defaults::ColumnDefaults;
use super::fields::LineFields;
use super::input::{Input, Source};
use super::insert_plan::plan_copy_from;
use super::lines::{LineReader, bad_format_error};
use super::options::{ColumnSelection, CopyFormat, CopyOptions, HeaderOption};
use super::read_ahead::CopyReadAhead;
use super::tuple_builder::CopyTupleBuilder;
use redoubt_buffer::RelKey;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{BulkInsert, ExecContext, RowSource, SessionInterface};
use redoubt_functions::{Attribute, Datum, Env, Oid, io};
use redoubt_sql::tree::{self as ast, Copy};
use redoubt_statement::client::{Client, Format};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::run::BoundParams;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::progress::{Progress, ProgressParam};
use redoubt_txn::{LockMode, Xid};
use std::borrow::Cow;
use std::sync::Arc;

/// The maximum number of bytes of input shown in an error's context.
const MAX_CONTEXT_BYTES: usize = 100;
/// The number of lines read before read-ahead begins, so that a short COPY starts no threads.
const LINES_BEFORE_READ_AHEAD: u64 = 1000;

/// Runs COPY FROM into a table and returns the number of rows copied.
pub(super) fn copy_from(
    tx: Transaction<'_>,
    copy: &Copy,
    options: CopyOptions,
    name: &ast::ObjectName,
    columns: &[ast::Ident],
    client: &mut dyn Client,
) -> PgResult<u64> {
    let scope = StatementScope::current(tx)?;
    let target = CopyTarget::find(&scope, name, columns, LockMode::RowExclusive)?;
    if let Err(refusal) = check_fillable(&scope, &target, &options) {
        // Enter COPY mode even so, or a script's inline data would be run as statements.
        if super::files::open_to_read(tx, copy)?.is_none() {
            client.copy_in(Format::Text, target.input_columns(&options)?.len())?;
        }
        return Err(refusal);
    }
    if tx.settings.bool(Parameter::TransactionReadOnly) && !target.relation.persistence.is_temporary() {
        let message = "cannot execute COPY FROM in a read-only transaction";
        return Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message));
    }
    let (scope, plan) = loop {
        let scope = StatementScope::current(tx)?;
        let plan = plan_copy_from(&scope, copy, &target)?;
        // A partition may have been attached or altered before the locks were granted. If so, plan again.
        if !tx.lock_tables(&scope, &plan)? {
            break (scope, plan);
        }
    };
    let columns = target.input_columns(&options)?;
    let file = super::files::open_to_read(tx, copy)?;
    let _shown = super::start_copy_progress(tx, target.relation.oid, true, file.is_some());
    let size = file.as_ref().and_then(|file| file.metadata().ok()).map_or(0, |metadata| metadata.len());
    tx.session_info.backend.progress.set(ProgressParam::COPY_BYTES_TOTAL, size);
    let mut input = match file {
        Some(file) => Input::new(Source::File(file)),
        None => {
            let format = match options.format {
                CopyFormat::Binary => Format::Binary,
                CopyFormat::Text | CopyFormat::Csv => Format::Text,
            };
            client.copy_in(format, columns.len())?;
            Input::new(Source::Client { client, session_info: tx.session_info })
        }
    };
    input.progress = Some(&tx.session_info.backend.progress);
    if options.format != CopyFormat::Binary {
        input.set_source_encoding(options.encoding.unwrap_or(tx.client_encoding()));
    }
    let env = scope.env();
    let storage = scope.storage_context();
    let context = ExecContext { env: &env, storage: &storage };
    let defaults = options
        .default_marker
        .as_ref()
        .map(|_| ColumnDefaults::new(&scope, &context, &target.relation, &target.column_positions));
    let mut rows = CopyRows::new(input, options, columns, target.relation.name.clone(), &env);
    rows.defaults = defaults.transpose()?;
    let mut audit = tx.audit_plan(&plan, None, BoundParams::default())?;
    let freezes = rows.options.freeze;
    freezes.then(|| check_may_freeze(&scope, &target)).transpose()?;
    let feed = BulkInsert::new(plan.clone(), target.column_positions.clone())?.with_freeze(freezes);
    if feed.accepts_heap_tuples() {
        rows.tuple_builder =
            CopyTupleBuilder::new(&target.relation.desc, &rows.input_columns, &rows.options, &env);
        rows.worker_count = tx.settings.int(Parameter::MaxParallelMaintenanceWorkers) as usize;
    }
    let mut statement = tx.start_with_new_execution(&plan, &[], StatementCallerKind::Nested);
    let count = statement.with_execution(|execution| feed.run(execution, &context, &mut rows));
    let count = count.map_err(|error| rows.add_error_context(error))?;
    statement.finish(&scope)?;
    audit.finish(count);
    Ok(count)
}

/// Checks that COPY FREEZE is safe, meaning that no query would see the frozen rows too early.
fn check_may_freeze(scope: &StatementScope<'_>, target: &CopyTarget) -> PgResult<()> {
    let (tx, table) = (scope.tx, &target.relation);
    let is_read = tx.host.has_cursors() || tx.is_reading_table(table.oid);
    let (code, reason) = match table.kind {
        RelKind::PartitionedTable => (code::FEATURE_NOT_SUPPORTED, "on a partitioned table"),
        RelKind::ForeignTable => (code::FEATURE_NOT_SUPPORTED, "on a foreign table"),
        _ if is_read => (code::INVALID_TRANSACTION_STATE, "because of prior transaction activity"),
        RelKind::Table if is_new_in_subtransaction(scope, table.oid)? => return Ok(()),
        _ => (
            code::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "because the table was not created or truncated in the current subtransaction",
        ),
    };
    Err(PgError::new(code, format!("cannot perform COPY FREEZE {reason}")))
}

/// Whether the table's storage was created in the current subtransaction, or in a child subtransaction that has been
/// released. Such children have higher transaction IDs than the current one.
fn is_new_in_subtransaction(scope: &StatementScope<'_>, table: Oid) -> PgResult<bool> {
    let storage = RelKey::main(scope.open(table)?.heap.rel_node());
    let (txn, creator) = (scope.tx.txn(), Xid::new(scope.engine().space().creating_xid(storage)));
    Ok(txn.is_current_xid(creator) && txn.xid_if_assigned().is_some_and(|current| creator >= current))
}

/// A column that is present in the input.
#[derive(Clone)]
pub(super) struct CopyInputColumn {
    pub attribute: Attribute,
    pub force_not_null: bool,
    pub force_null: bool,
}

impl CopyTarget {
    /// Returns the input columns with their FORCE_NULL and FORCE_NOT_NULL flags.
    fn input_columns(&self, options: &CopyOptions) -> PgResult<Vec<CopyInputColumn>> {
        let not_null = self.option_flag_per_column(&options.force_not_null, "FORCE_NOT_NULL")?;
        let null = self.option_flag_per_column(&options.force_null, "FORCE_NULL")?;
        let columns = self.column_positions.iter().zip(not_null).zip(null);
        Ok(columns
            .map(|((at, force_not_null), force_null)| CopyInputColumn {
                attribute: self.attribute(*at).clone(),
                force_not_null,
                force_null,
            })
            .collect())
    }

    /// Returns, for each copied column, whether a column-list option such as FORCE_NULL names it.
    pub(super) fn option_flag_per_column(
        &self,
        named: &ColumnSelection,
        option: &str,
    ) -> PgResult<Vec<bool>> {
        let names = match named {
            ColumnSelection::None => return Ok(vec![false; self.column_positions.len()]),
            ColumnSelection::All => return Ok(vec![true; self.column_positions.len()]),
            ColumnSelection::Named(names) => names,
        };
        let mut flags = vec![false; self.column_positions.len()];
        for name in names {
            let at = self.column_position(name)?;
            match self.column_positions.iter().position(|column| *column == at) {
                Some(position) => flags[position] = true,
                None => {
                    let message = format!("{option} column \"{name}\" not referenced by COPY");
                    return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message));
                }
            }
        }
        Ok(flags)
    }
}

/// The reader for the input's format.
enum FormatReader<'a> {
    Lines { lines: LineReader<'a>, fields: LineFields },
    Binary { rows: BinaryRowReader<'a>, bytes: Vec<u8> },
}

impl FormatReader<'_> {
    fn lines_read(&self) -> u64 {
        match self {
            FormatReader::Lines { lines, .. } => lines.line_number,
            FormatReader::Binary { rows, .. } => rows.row_number,
        }
    }
}

/// The part of the input that an error's context should point to.
enum CopyErrorLocation {
    /// No row in particular.
    NoRow,
    /// The line with this number, whose text is not available.
    Line(u64),
    /// The current line.
    CurrentLine,
    /// The column at this index in the current line.
    Column(usize),
}

/// Supplies the input rows to the executor.
pub(super) struct CopyRows<'a> {
    reader: FormatReader<'a>,
    options: CopyOptions,
    input_columns: Vec<CopyInputColumn>,
    table_name: Arc<str>,
    env: &'a dyn Env,
    error_location: CopyErrorLocation,
    has_read_header: bool,
    /// The builder that converts lines to tuples once read-ahead starts.
    tuple_builder: Option<CopyTupleBuilder>,
    worker_count: usize,
    read_ahead: Option<CopyReadAhead>,
    pub defaults: Option<ColumnDefaults<'a>>,
    progress: Option<&'a Progress>,
}

impl<'a> CopyRows<'a> {
    pub(super) fn new(
        input: Input<'a>,
        options: CopyOptions,
        input_columns: Vec<CopyInputColumn>,
        table_name: Arc<str>,
        env: &'a dyn Env,
    ) -> CopyRows<'a> {
        let progress = input.progress;
        let reader = match options.format {
            CopyFormat::Binary => FormatReader::Binary {
                rows: BinaryRowReader::new(input, input_columns.len()),
                bytes: Vec::new(),
            },
            CopyFormat::Text | CopyFormat::Csv => {
                FormatReader::Lines { lines: LineReader::new(input, &options), fields: LineFields::default() }
            }
        };
        CopyRows {
            reader,
            options,
            input_columns,
            table_name,
            env,
            error_location: CopyErrorLocation::NoRow,
            has_read_header: false,
            tuple_builder: None,
            worker_count: 0,
            read_ahead: None,
            defaults: None,
            progress,
        }
    }

    /// Returns the number and text of the current line.
    fn current_line(&self) -> (u64, Cow<'_, str>) {
        match (self.read_ahead.as_ref().and_then(CopyReadAhead::current_line), &self.reader) {
            (Some(line), _) => (line.line_number, String::from_utf8_lossy(line.bytes)),
            (None, FormatReader::Lines { lines, .. }) => {
                (lines.line_number, String::from_utf8_lossy(lines.line()))
            }
            (None, FormatReader::Binary { rows, .. }) => (rows.row_number, "".into()),
        }
    }

    /// Formats a field of the current line for a message.
    fn format_field(&self, fields: &LineFields, at: usize) -> String {
        let line = self.current_line().1;
        let value = field_value(fields, at, &line, &self.input_columns[at], &self.options);
        value.map_or_else(|| "null input".into(), |value| format!("\"{}\"", truncate_for_context(value)))
    }

    /// Skips the current row if ON_ERROR allows it and the error came from parsing a field. Otherwise returns the
    /// error.
    fn skip_row(&mut self, error: PgError) -> PgResult<()> {
        let (&CopyErrorLocation::Column(at), FormatReader::Lines { fields, .. }) =
            (&self.error_location, &self.reader)
        else {
            return Err(error);
        };
        let (line, column) = (self.current_line().0, &self.input_columns[at].attribute.name);
        let place = format!("line {line} for column \"{column}\": {}", self.format_field(fields, at));
        let Some(skipping) = self.options.on_error.as_mut().filter(|_| io::is_soft_error(&error)) else {
            return Err(error);
        };
        self.progress.inspect(|progress| progress.add(ProgressParam::COPY_TUPLES_SKIPPED, 1));
        skipping.record_skipped_row(&self.table_name, &place, self.env)
    }

    /// Adds a CONTEXT line with the error's position in the input.
    pub(super) fn add_error_context(&self, error: PgError) -> PgError {
        let (number, text) = self.current_line();
        let table = &self.table_name;
        let line = |number: u64| format!("COPY {table}, line {number}");
        let column =
            |at: usize| format!("{}, column {}", line(number), self.input_columns[at].attribute.name);
        let context = match (&self.error_location, &self.reader) {
            (CopyErrorLocation::NoRow, _) => return error,
            (CopyErrorLocation::Line(number), _) => line(*number),
            (CopyErrorLocation::CurrentLine, FormatReader::Binary { .. }) => line(number),
            (CopyErrorLocation::CurrentLine, FormatReader::Lines { .. }) => {
                format!("{}: \"{}\"", line(number), truncate_for_context(&text))
            }
            (CopyErrorLocation::Column(at), FormatReader::Binary { .. }) => column(*at),
            (CopyErrorLocation::Column(at), FormatReader::Lines { fields, .. }) => {
                format!("{}: {}", column(*at), self.format_field(fields, *at))
            }
        };
        error.context(context)
    }

    fn read_row(&mut self, params: &mut Vec<Datum>) -> PgResult<Option<u64>> {
        let CopyRows {
            reader,
            options,
            input_columns,
            env,
            error_location,
            tuple_builder,
            worker_count,
            read_ahead,
            defaults,
            ..
        } = self;
        let (env, options, columns) = (*env, &*options, &*input_columns);
        if let Some(former) = tuple_builder.take_if(|_| reader.lines_read() >= LINES_BEFORE_READ_AHEAD) {
            *read_ahead = Some(CopyReadAhead::new(former, *worker_count));
        }
        match reader {
            FormatReader::Lines { lines, fields } => {
                let advanced = match read_ahead {
                    Some(ahead) => ahead.advance(lines),
                    None => lines.advance(),
                };
                *error_location = CopyErrorLocation::Line(lines.line_number);
                if !advanced? {
                    return Ok(None);
                }
                *error_location = CopyErrorLocation::CurrentLine;
                let (number, line) = match read_ahead.as_ref().and_then(CopyReadAhead::current_line) {
                    Some(line) if line.tuple.is_some() => return Ok(Some(line.line_number)),
                    Some(line) => (line.line_number, String::from_utf8_lossy(line.bytes)),
                    None => (lines.line_number, lines.text()?.into()),
                };
                let line = &*line;
                fields.split(line, options)?;
                if columns.is_empty() {
                    let more = if line.is_empty() { None } else { Some(extra_data_error()) };
                    return more.map_or(Ok(Some(number)), Err);
                }
                if fields.len() > columns.len() {
                    return Err(extra_data_error());
                }
                for (at, column) in columns.iter().enumerate() {
                    if at >= fields.len() {
                        *error_location = CopyErrorLocation::CurrentLine;
                        let name = &column.attribute.name;
                        return Err(bad_format_error(&format!("missing data for column \"{name}\"")));
                    }
                    if let Some(defaults) = defaults.as_mut().filter(|_| fields.is_default(at)) {
                        *error_location = CopyErrorLocation::CurrentLine;
                        params.push(defaults.evaluate(at, &column.attribute.name)?);
                        continue;
                    }
                    *error_location = CopyErrorLocation::Column(at);
                    let attribute = &column.attribute;
                    params.push(match field_value(fields, at, line, column, options) {
                        None => io::domain_checked_null(attribute.type_oid, env)?,
                        Some(text) => io::input(attribute.type_oid, attribute.typmod, text, env)?,
                    });
                }
                *error_location = CopyErrorLocation::CurrentLine;
                Ok(Some(number))
            }
            FormatReader::Binary { rows, bytes } => {
                read_binary_row((rows, read_ahead), bytes, columns, env, error_location, params)
            }
        }
    }

    /// Reads the header, if there is one.
    fn read_header(&mut self) -> PgResult<()> {
        match &mut self.reader {
            FormatReader::Binary { rows, .. } => {
                self.error_location = CopyErrorLocation::NoRow;
                rows.read_header()
            }
            FormatReader::Lines { lines, fields } if self.options.header != HeaderOption::No => {
                self.error_location = CopyErrorLocation::Line(1);
                if !lines.advance()? || self.options.header == HeaderOption::Yes {
                    return Ok(());
                }
                self.error_location = CopyErrorLocation::CurrentLine;
                fields.split(lines.text()?, &self.options)?;
                match_header(fields, lines.text()?, &self.input_columns, &self.options.null_marker)
            }
            FormatReader::Lines { .. } => Ok(()),
        }
    }
}

/// Reads a row in binary format and appends its values to `params`. Returns the row's number, or `None` at the end of
/// the input. `bytes` is a buffer for one field.
fn read_binary_row(
    (rows, read_ahead): (&mut BinaryRowReader<'_>, &mut Option<CopyReadAhead>),
    bytes: &mut Vec<u8>,
    columns: &[CopyInputColumn],
    env: &dyn Env,
    error_location: &mut CopyErrorLocation,
    params: &mut Vec<Datum>,
) -> PgResult<Option<u64>> {
    let advanced = read_ahead.as_mut().map(|ahead| ahead.advance(rows)).transpose();
    *error_location = CopyErrorLocation::Line(rows.row_number + 1);
    advanced?;
    let ahead = read_ahead.as_ref().and_then(CopyReadAhead::current_line);
    if ahead.is_none() && !rows.advance()? {
        return Ok(None);
    }
    if ahead.as_ref().is_none_or(|row| row.tuple.is_none()) {
        let mut fields = ahead.as_ref().map(|row| fields_of_row(row.bytes));
        for (at, CopyInputColumn { attribute, .. }) in columns.iter().enumerate() {
            *error_location = CopyErrorLocation::Column(at);
            let field = match &mut fields {
                Some(fields) => fields.next().flatten(),
                None => rows.read_field(bytes)?.then_some(&bytes[..]),
            };
            params.push(match field {
                None => io::domain_checked_null(attribute.type_oid, env)?,
                Some(bytes) => io::recv(attribute.type_oid, attribute.typmod, bytes, env)?,
            });
        }
    }
    *error_location = CopyErrorLocation::CurrentLine;
    Ok(Some(ahead.map_or(rows.row_number, |row| row.line_number)))
}

impl RowSource for CopyRows<'_> {
    fn next_row(&mut self, params: &mut Vec<Datum>) -> PgResult<Option<u64>> {
        if !std::mem::replace(&mut self.has_read_header, true) {
            self.read_header()?;
        }
        loop {
            match self.read_row(params) {
                Err(error) => self.skip_row(error)?,
                row => return row,
            }
            params.clear();
            self.env.check_interrupts()?;
        }
    }

    fn may_read_inserted_rows(&self) -> bool {
        self.defaults.as_ref().is_some_and(|defaults| defaults.may_read_copied_rows)
    }

    fn row_as_heap_tuple(&self) -> Option<&[u8]> {
        self.read_ahead.as_ref()?.current_line()?.tuple
    }

    fn set_error_line(&mut self, line: u64) {
        self.error_location = CopyErrorLocation::Line(line);
    }

    fn on_all_rows_stored(&mut self) {
        self.options.on_error.iter().for_each(|skipping| skipping.report_total(self.env));
        self.error_location = CopyErrorLocation::NoRow;
    }
}

fn extra_data_error() -> PgError {
    bad_format_error("extra data after last expected column")
}

/// Returns a field's value, with FORCE_NULL and FORCE_NOT_NULL applied.
pub(super) fn field_value<'f>(
    fields: &'f LineFields,
    at: usize,
    line: &'f str,
    column: &CopyInputColumn,
    options: &'f CopyOptions,
) -> Option<&'f str> {
    match fields.get(at, line) {
        None if column.force_not_null => Some(&options.null_marker),
        Some(text) if column.force_null && text == options.null_marker => None,
        other => other,
    }
}

/// Checks that the header line has the expected column names, for HEADER MATCH.
fn match_header(fields: &LineFields, line: &str, columns: &[CopyInputColumn], null: &str) -> PgResult<()> {
    if fields.len() != columns.len() {
        let message = format!(
            "wrong number of fields in header line: got {}, expected {}",
            fields.len(),
            columns.len()
        );
        return Err(bad_format_error(&message));
    }
    for (at, column) in columns.iter().enumerate() {
        let expected = &column.attribute.name;
        let got = match fields.get(at, line) {
            Some(name) if *name == **expected => continue,
            Some(name) => format!("got \"{name}\""),
            None => format!("got null value (\"{null}\")"),
        };
        let message =
            format!("column name mismatch in header line field {}: {got}, expected \"{expected}\"", at + 1);
        return Err(bad_format_error(&message));
    }
    Ok(())
}

/// Truncates input text for display in an error's context.
fn truncate_for_context(text: &str) -> String {
    if text.len() <= MAX_CONTEXT_BYTES {
        return text.to_string();
    }
    let mut end = MAX_CONTEXT_BYTES;
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}...", &text[..end])
}

fn check_fillable(scope: &StatementScope<'_>, target: &CopyTarget, options: &CopyOptions) -> PgResult<()> {
    match target.relation.kind {
        RelKind::ForeignTable if options.freeze => check_may_freeze(scope, target),
        RelKind::ForeignTable => {
            scope.catalog().check_foreign_table_writable(&target.relation, "insert into")
        }
        _ => target.check_relkind_for_copy_from(),
    }
}
