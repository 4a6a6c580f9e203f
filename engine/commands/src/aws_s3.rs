//! The `aws_s3` extension: COPY that reads or writes an S3 object instead of the client connection (`docs/extensions.md`).

mod object;
mod transfer;

pub use object::validate_options;

use crate::copy::copy;
use flate2::bufread::MultiGzDecoder;
use object::S3Object;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, io, types};
use redoubt_sql::tree::{Copy, CopySource, Statement, StatementKind, UtilityStatement};
use redoubt_statement::captured_output::CapturedOutput;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::run::BoundParams;
use redoubt_statement::transaction::Transaction;
use std::cell::RefCell;
use std::io::{BufReader, Cursor, Read};
use std::rc::Rc;
use transfer::{Download, Upload};

const CHUNK_BYTES: u64 = 64 << 10;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Implements `aws_s3.table_import_from_s3`.
pub fn table_import_from_s3(env: &StatementEnv<'_>, args: &[Datum]) -> PgResult<Datum> {
    let [table, columns, options, bucket, path, region, key_id, secret, token] = flatten_arguments(args);
    let table = require_argument(table, "table_name")?;
    let relation = env.scope.relation(io::input(types::REGCLASS, -1, table, env)?.as_oid()?)?;
    let name = env.catalog.quote_in_schema(Some(relation.namespace), &relation.name)?;
    let columns = columns.map(|list| format!("({list})")).unwrap_or_default();
    // Each argument is parsed separately, so that it can only supply its own part of the statement.
    let target = parse_copy(&format!("COPY {name} {columns} FROM STDIN"), "column_list")?;
    let text = format!("COPY {name} FROM STDIN {}", options.unwrap_or_default());
    let statement = Copy { source: target.source, ..parse_copy(&text, "options")? };

    let download = Download::start(S3Object::from_arguments(
        env.scope,
        [bucket, path, region],
        [key_id, secret, token],
        None,
    )?)?;
    let bytes = download.size_bytes;
    let mut data = decompress_if_gzip(download)?;
    let source = move || {
        redoubt_functions::interrupts::check()?;
        read_chunk(&mut data).map(|piece| Some(piece).filter(|piece| !piece.is_empty()))
    };
    let rows = run_copy(
        env.tx,
        &statement,
        &text,
        CapturedOutput { copy_source: Some(Box::new(source)), ..CapturedOutput::default() },
    )?;
    let path = path.unwrap_or_default();
    Ok(Datum::text(format!(
        "{rows} rows imported into relation \"{table}\" from file {path} of {bytes} bytes"
    )))
}

/// Implements `aws_s3.query_export_to_s3`. Returns the numbers of rows, files and bytes uploaded.
pub fn query_export_to_s3(env: &StatementEnv<'_>, args: &[Datum]) -> PgResult<Vec<Datum>> {
    let [query, bucket, path, region, options, kms_key] = flatten_arguments(args);
    let query = require_argument(query, "query")?;
    let source =
        Some(parse_single_statement(query, "query")?).filter(|statement| statement.kind.as_dml().is_some());
    let source = CopySource::Query { statement: source.ok_or_else(|| invalid_value_error("query"))?.into() };
    let options = options.map(|list| format!("({list})")).unwrap_or_default();
    let text = format!("COPY t TO STDOUT {options}");
    let statement = Copy { source, ..parse_copy(&text, "options")? };
    crate::copy::check_options(&statement).map_err(|error| with_internal_query(error, &text))?;

    let upload = Rc::new(RefCell::new(Upload::new(S3Object::from_arguments(
        env.scope,
        [bucket, path, region],
        [None; 3],
        kms_key,
    )?)));
    let shared = upload.clone();
    let sink = move |data: &[u8]| shared.borrow_mut().write(data);
    let rows = run_copy(
        env.tx,
        &statement,
        query,
        CapturedOutput { copy_sink: Some(Box::new(sink)), ..CapturedOutput::default() },
    )?;
    // The query may have seen a commit that is not durable yet.
    env.tx.txn().wait_for_observed_commits()?;
    let bytes = upload.borrow_mut().finish()?;
    Ok([rows, 1, bytes as i64].map(Datum::Int8).into())
}

/// Returns the arguments as strings, with each record replaced by its fields. NULL, a blank string and a missing
/// argument all become `None`.
fn flatten_arguments<const N: usize>(args: &[Datum]) -> [Option<&str>; N] {
    let mut values = args.iter().flat_map(|value| match value {
        Datum::Record(record) => &record.fields[..],
        other => std::slice::from_ref(other),
    });
    std::array::from_fn(|_| values.next()?.as_str().ok().filter(|text| !text.trim().is_empty()))
}

fn require_argument<'a>(value: Option<&'a str>, name: &str) -> PgResult<&'a str> {
    value.ok_or_else(|| {
        PgError::new(code::INVALID_PARAMETER_VALUE, format!("{name} must not be null or empty"))
    })
}

fn invalid_value_error(name: &str) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid value for {name}"))
}

fn with_internal_query(error: PgError, text: &str) -> PgError {
    if error.fields().position.is_some() { error.in_internal_query(text) } else { error }
}

fn parse_single_statement(text: &str, argument: &str) -> PgResult<Statement> {
    let mut statements = redoubt_sql::parse(text).map_err(|error| with_internal_query(error, text))?;
    statements.pop().filter(|_| statements.is_empty()).ok_or_else(|| invalid_value_error(argument))
}

fn parse_copy(text: &str, argument: &str) -> PgResult<Copy> {
    if let StatementKind::Utility(utility) = &parse_single_statement(text, argument)?.kind
        && let UtilityStatement::Copy(copy) = &**utility
        && copy.filename.is_none()
    {
        return Ok(Copy::clone(copy));
    }
    Err(invalid_value_error(argument))
}

/// Runs a COPY statement and returns the number of rows copied.
fn run_copy(tx: Transaction<'_>, statement: &Copy, text: &str, mut client: CapturedOutput) -> PgResult<i64> {
    tx.txn().advance_command()?;
    let frame = tx.begin_utility_audit(
        &UtilityStatement::Copy(statement.clone()),
        text.trim_end(),
        BoundParams::default(),
    );
    let tag = copy(tx, statement, &mut client).map_err(|error| with_internal_query(error, text));
    tx.end_utility_audit(frame, &tag);
    tag?.trim_start_matches("COPY ").parse().map_err(|_| PgError::internal("the tag of COPY has a number"))
}

fn decompress_if_gzip(mut download: Download) -> PgResult<Box<dyn Read>> {
    let first = read_chunk(&mut download)?;
    let is_gzip = first.starts_with(&GZIP_MAGIC);
    let whole = Cursor::new(first).chain(download);
    Ok(if is_gzip { Box::new(MultiGzDecoder::new(BufReader::new(whole))) } else { Box::new(whole) })
}

fn read_chunk(data: &mut dyn Read) -> PgResult<Vec<u8>> {
    let mut piece = Vec::new();
    data.take(CHUNK_BYTES).read_to_end(&mut piece).map_err(|error| {
        error.downcast().unwrap_or_else(|error| {
            PgError::new(code::BAD_COPY_FILE_FORMAT, format!("could not decompress the S3 object: {error}"))
        })
    })?;
    Ok(piece)
}
