//! COPY TO: writes the rows of a table or a query in a COPY format.

use super::binary::SIGNATURE;
use super::options::{ColumnSelection, CopyFormat, CopyOptions, HeaderOption};
use super::{CopyTarget, synthetic_ident};
use redoubt_analyze::Params;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Encoding, Env, io};
use redoubt_sql::tree::{self as ast, Copy, CopySource, DmlStatement};
use redoubt_statement::client::{Client, Format, OutputColumn};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_txn::progress::ProgressParam;
use redoubt_version::Behavior;
use std::fs::File;
use std::io::{BufWriter, Write};

/// Runs COPY TO and returns the number of rows copied.
pub(super) fn copy_to(
    tx: Transaction<'_>,
    copy: &Copy,
    options: CopyOptions,
    client: &mut dyn Client,
) -> PgResult<u64> {
    let scope = StatementScope::current(tx)?;
    let (planned, force_quote, relation) = match &copy.source {
        CopySource::Relation { name, columns } => {
            let target = CopyTarget::find(&scope, name, columns, LockMode::AccessShare)?;
            target.check_relkind_for_copy_to()?;
            let force_quote = target.option_flag_per_column(&options.force_quote, "FORCE_QUOTE")?;
            (
                tx.plan(&build_select(&target), &Params::with_fixed_types(Vec::new()))?,
                force_quote,
                target.relation.oid,
            )
        }
        CopySource::Query { statement } => {
            let planned = tx.plan(&extract_query(statement)?, &Params::with_fixed_types(Vec::new()))?;
            check_returns_rows(&planned.plan)?;
            let force_quote = force_quote_flags(&options.force_quote, &planned.columns)?;
            (planned, force_quote, 0)
        }
    };
    let file = super::files::open_to_write(tx, copy)?;
    let _shown = super::start_copy_progress(tx, relation, false, file.is_some());
    let encoding = match options.format {
        CopyFormat::Binary => Encoding::UTF8,
        _ => options.encoding.unwrap_or(tx.client_encoding()),
    };
    let ascii_aliases = encoding.ascii_replacements();
    let encoder = RowEncoder { options, columns: &planned.columns, force_quote, encoding, ascii_aliases };
    match file {
        Some(file) => {
            let mut sink = Sink::File(BufWriter::new(file), tx);
            let rows = copy_rows(tx, &planned, &encoder, &mut sink)?;
            sink.flush()?;
            Ok(rows)
        }
        None => {
            let binary = encoder.options.format == CopyFormat::Binary;
            let format = if binary { Format::Binary } else { Format::Text };
            client.copy_out(format, planned.columns.len());
            let rows = copy_rows(tx, &planned, &encoder, &mut Sink::Client(client))?;
            client.copy_done();
            Ok(rows)
        }
    }
}

fn copy_rows(
    tx: Transaction<'_>,
    planned: &PlannedStatement,
    encoder: &RowEncoder<'_>,
    sink: &mut Sink<'_, '_>,
) -> PgResult<u64> {
    let scope = StatementScope::current(tx)?;
    let env = scope.env();
    let mut audit = tx.audit_plan(&planned.plan, None, BoundParams::default())?;
    let (mut out, mut scratch) = (Vec::new(), Vec::new());
    let encoding = encoder.encoding;
    encoder.write_header(&mut out);
    encoding.encode_tail_in_place(&mut out, 0)?;
    // A binary header is sent together with the first row.
    if encoder.options.format != CopyFormat::Binary && !out.is_empty() {
        sink.put(&out)?;
        out.clear();
    }
    let (mut statement, mut rows) = (scope.start_plan(&planned.plan, &[], StatementCallerKind::Nested), 0);
    statement.expect_fetch_of_all_rows();
    statement.begin_auto_explain(tx);
    statement.fetch(&scope, ALL_ROWS, &mut |row| {
        encoder.write_row(row, &env, &mut scratch, &mut out)?;
        encoding.encode_tail_in_place(&mut out, 0)?;
        sink.put(&out)?;
        rows += 1;
        tx.session_info.backend.progress.set(ProgressParam::COPY_TUPLES_PROCESSED, rows);
        tx.session_info.backend.progress.add(ProgressParam::COPY_BYTES_PROCESSED, out.len());
        out.clear();
        Ok(())
    })?;
    statement.finish(&scope)?;
    audit.finish(rows);
    if encoder.options.format == CopyFormat::Binary {
        out.extend_from_slice(&(-1i16).to_be_bytes());
        sink.put(&out)?;
    }
    Ok(rows)
}

/// The destination of the output.
enum Sink<'a, 's> {
    Client(&'a mut dyn Client),
    File(BufWriter<File>, Transaction<'s>),
}

impl Sink<'_, '_> {
    fn put(&mut self, data: &[u8]) -> PgResult<()> {
        match self {
            Sink::Client(client) => client.copy_data(data),
            Sink::File(file, tx) => {
                // The query may have seen a commit that is not durable yet. Wait before buffering, because the buffer
                // is flushed even after an error.
                tx.txn().wait_for_observed_commits()?;
                file.write_all(data).map_err(|error| could_not_write_error(&error))
            }
        }
    }

    fn flush(&mut self) -> PgResult<()> {
        match self {
            Sink::Client(_) => Ok(()),
            Sink::File(file, _) => file.flush().map_err(|error| could_not_write_error(&error)),
        }
    }
}

fn could_not_write_error(error: &std::io::Error) -> PgError {
    let code = if error.kind() == std::io::ErrorKind::StorageFull { code::DISK_FULL } else { code::IO_ERROR };
    PgError::new(code, format!("could not write to COPY file: {}", super::os_error_message(error)))
}

/// Builds `SELECT columns FROM ONLY table`.
fn build_select(target: &CopyTarget) -> DmlStatement {
    let targets = target
        .column_positions
        .iter()
        .map(|at| ast::Target {
            expr: ast::Expr::Column(ast::ColumnRef {
                parts: vec![synthetic_ident(&target.attribute(*at).name)],
                star: false,
                pos: 0,
            }),
            alias: None,
            pos: 0,
        })
        .collect();
    let select = ast::Select {
        distinct: None,
        targets,
        into: None,
        from: vec![ast::TableRef::Relation { relation: target.qualified_name(), sample: None }],
        where_clause: None,
        group_by: Vec::new(),
        group_distinct: false,
        having: None,
        windows: Vec::new(),
        pos: 0,
    };
    DmlStatement::Select(Box::new(ast::Query {
        with: None,
        body: ast::QueryBody::Select(Box::new(select)),
        order_by: Vec::new(),
        limit: ast::Limit::default(),
        locking: Vec::new(),
        hints: None,
        pos: 0,
    }))
}

/// Validates and returns the query of `COPY (query) TO`.
fn extract_query(statement: &ast::Statement) -> PgResult<DmlStatement> {
    let refuse = |message: &str| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    let Some(dml) = statement.kind.as_dml() else {
        return refuse("COPY (SELECT INTO) is not supported");
    };
    if let DmlStatement::Select(query) = &dml
        && query.has_into()
    {
        return refuse("COPY (SELECT INTO) is not supported");
    }
    if matches!(dml, DmlStatement::Merge(_)) && !Behavior::ExtendedMerge.is_enabled() {
        refuse("MERGE not supported in COPY")
    } else {
        Ok(dml)
    }
}

/// Checks that the query is still a single statement after rule rewriting, and that it returns rows.
fn check_returns_rows(plan: &redoubt_plan::Plan) -> PgResult<()> {
    let message = match (&plan.rule_generated_plans, plan.rule_plans()) {
        (Some(rules), [only]) if rules.main_query_index.is_none() && only.ranges.is_empty() => {
            "COPY query must not be a utility command".into()
        }
        (Some(rules), others) if others.len() + rules.main_query_index.iter().len() != 1 => {
            format!("{} rules are not supported for COPY", rules.rule_kind)
        }
        _ if plan.command == redoubt_analyze::query::CommandType::Select || !plan.columns.is_empty() => {
            return Ok(());
        }
        _ => "COPY query must have a RETURNING clause".into(),
    };
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
}

/// Returns, for each result column, whether FORCE_QUOTE lists it.
fn force_quote_flags(named: &ColumnSelection, columns: &[OutputColumn]) -> PgResult<Vec<bool>> {
    let names = match named {
        ColumnSelection::None => return Ok(vec![false; columns.len()]),
        ColumnSelection::All => return Ok(vec![true; columns.len()]),
        ColumnSelection::Named(names) => names,
    };
    let mut flags = vec![false; columns.len()];
    for name in names {
        match columns.iter().position(|column| *column.name == **name) {
            Some(at) => flags[at] = true,
            None => {
                let message = format!("column \"{name}\" does not exist");
                return Err(PgError::new(code::UNDEFINED_COLUMN, message));
            }
        }
    }
    Ok(flags)
}

/// Serializes rows in a COPY format.
struct RowEncoder<'a> {
    options: CopyOptions,
    columns: &'a [OutputColumn],
    force_quote: Vec<bool>,
    encoding: Encoding,
    /// The non-ASCII characters that `encoding` converts to ASCII, each with its replacement. See
    /// [`Encoding::ascii_replacements`].
    ascii_aliases: Vec<(char, char)>,
}

impl RowEncoder<'_> {
    fn write_header(&self, out: &mut Vec<u8>) {
        match self.options.format {
            CopyFormat::Binary => {
                out.extend_from_slice(SIGNATURE);
                // No flags, and no extension.
                out.extend_from_slice(&[0; 8]);
            }
            _ if self.options.header == HeaderOption::No => {}
            format => {
                for (at, column) in self.columns.iter().enumerate() {
                    if at > 0 {
                        out.push(self.options.delimiter);
                    }
                    let name = self.replace_chars_that_convert_to_ascii(column.name.as_bytes());
                    match format {
                        CopyFormat::Csv => self.write_csv_field(&name, false, out),
                        _ => self.write_text_field(&name, out),
                    }
                }
                out.push(b'\n');
            }
        }
    }

    fn write_row(
        &self,
        values: &[Datum],
        env: &dyn Env,
        scratch: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> PgResult<()> {
        if self.options.format == CopyFormat::Binary {
            return self.write_binary_row(values, env, scratch, out);
        }
        for (at, (value, column)) in values.iter().zip(self.columns).enumerate() {
            if at > 0 {
                out.push(self.options.delimiter);
            }
            if value.is_null() {
                out.extend_from_slice(self.options.null_marker.as_bytes());
                continue;
            }
            scratch.clear();
            io::output(value, column.type_oid, env, scratch)?;
            redoubt_functions::memory::reserve_for_growth(out, out.capacity(), scratch.len())?;
            if !self.ascii_aliases.is_empty() && !scratch.is_ascii() {
                *scratch = self.replace_chars_that_convert_to_ascii(scratch);
            }
            match self.options.format {
                CopyFormat::Csv => self.write_csv_field(scratch, self.force_quote[at], out),
                _ => self.write_text_field(scratch, out),
            }
        }
        out.push(b'\n');
        Ok(())
    }

    fn write_binary_row(
        &self,
        values: &[Datum],
        env: &dyn Env,
        scratch: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> PgResult<()> {
        out.extend_from_slice(&(values.len() as i16).to_be_bytes());
        for (value, column) in values.iter().zip(self.columns) {
            if value.is_null() {
                out.extend_from_slice(&(-1i32).to_be_bytes());
                continue;
            }
            scratch.clear();
            io::send(value, column.type_oid, env, scratch)?;
            redoubt_functions::memory::reserve_for_growth(out, out.capacity(), scratch.len())?;
            out.extend_from_slice(&(scratch.len() as i32).to_be_bytes());
            out.extend_from_slice(scratch);
        }
        Ok(())
    }

    /// Replaces each non-ASCII character that the output encoding would convert to an ASCII character with that ASCII
    /// character. The replacements may need to be escaped. They must therefore be made early, because a line is
    /// converted to the output encoding only after escaping.
    fn replace_chars_that_convert_to_ascii(&self, text: &[u8]) -> Vec<u8> {
        let written =
            |c: char| self.ascii_aliases.iter().find(|(alias, _)| *alias == c).map_or(c, |(_, ascii)| *ascii);
        String::from_utf8_lossy(text).chars().map(written).collect::<String>().into_bytes()
    }

    fn write_text_field(&self, text: &[u8], out: &mut Vec<u8>) {
        for &byte in text {
            let escaped = match byte {
                8 => b'b',
                12 => b'f',
                b'\n' => b'n',
                b'\r' => b'r',
                b'\t' => b't',
                11 => b'v',
                b'\\' => b'\\',
                other if other == self.options.delimiter => other,
                other => {
                    out.push(other);
                    continue;
                }
            };
            out.extend_from_slice(&[b'\\', escaped]);
        }
    }

    fn write_csv_field(&self, text: &[u8], force: bool, out: &mut Vec<u8>) {
        let CopyOptions { delimiter, quote, escape, null_marker, .. } = &self.options;
        let special = |byte: &u8| *byte == *delimiter || *byte == *quote || matches!(*byte, b'\n' | b'\r');
        let quoted = force
            || text == null_marker.as_bytes()
            // Unquoted and alone on its line, this value would be the end-of-data marker.
            || (self.columns.len() == 1 && text == b"\\.")
            || text.iter().any(special);
        if !quoted {
            out.extend_from_slice(text);
            return;
        }
        out.push(*quote);
        for &byte in text {
            if byte == *quote || byte == *escape {
                out.push(*escape);
            }
            out.push(byte);
        }
        out.push(*quote);
    }
}
