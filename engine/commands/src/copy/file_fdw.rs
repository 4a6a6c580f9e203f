//! `file_fdw`: foreign tables backed by server files, which are parsed as in COPY FROM.

use super::defaults::ColumnDefaults;
use super::from::{CopyInputColumn, CopyRows};
use super::input::{Input, Source};
use super::options::{CopyFormat, CopyOptions, requires_csv_error};
use crate::options::{check_fdw_option_names, option_boolean};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::class;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExecContext, RowSource};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{DefElem, DefValue, Ident};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

const HANDLER_SYMBOL: &str = "file_fdw:file_fdw_handler()";

/// Validates the options of an object in `catalog`. Setting a file name requires the privilege to read any server file.
pub fn validate_file_options(tx: Transaction<'_>, options: &[&str], catalog: Oid) -> PgResult<()> {
    const PG_READ_SERVER_FILES: Oid = 4569;
    let known = match catalog {
        class::FOREIGN_TABLE if Behavior::FileFdwSkipsErrors.is_enabled() => {
            "filename, program, format, header, delimiter, quote, escape, null, default, encoding, on_error, \
             log_verbosity, reject_limit"
        }
        class::FOREIGN_TABLE if Behavior::CopyDefault.is_enabled() => {
            "filename, program, format, header, delimiter, quote, escape, null, default, encoding"
        }
        class::FOREIGN_TABLE => "filename, program, format, header, delimiter, quote, escape, null, encoding",
        class::ATTRIBUTE => "force_not_null, force_null",
        _ => "",
    };
    check_fdw_option_names(options, known, code::FDW_INVALID_OPTION_NAME)?;
    if catalog != class::FOREIGN_TABLE {
        return options.iter().try_for_each(|option| option_boolean(&to_def_elem(option)).map(drop));
    }
    table_options(options)?;
    if StatementScope::current(tx)?
        .catalog()
        .has_privileges_of(tx.session_info.user_oid(), PG_READ_SERVER_FILES)?
    {
        return Ok(());
    }
    let message = "only superuser or a role with privileges of the pg_read_server_files role may specify the filename \
                   option of a file_fdw foreign table";
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

/// Calls `emit` for every row of a foreign table.
pub fn read_foreign_table(
    scope: &StatementScope<'_>,
    table: Oid,
    emit: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
) -> PgResult<()> {
    let (catalog, table) = (scope.catalog(), scope.relation(table)?);
    let foreign = catalog.foreign_table(table.oid)?;
    let wrapper = catalog.foreign_data_wrapper_with_handler(foreign.ftserver)?;
    if &*catalog.row_by_oid::<PgProc>(wrapper.fdwhandler)?.prosrc != HANDLER_SYMBOL {
        return Err(PgError::unsupported(format!(
            "reading through foreign-data wrapper \"{}\"",
            wrapper.fdwname
        )));
    }
    let (name, options) = table_options(&foreign.ftoptions.unwrap_or_default())?;
    for (_, column) in input_columns(&table).filter(|_| options.format != CopyFormat::Csv) {
        if column.force_not_null || column.force_null {
            let what = if column.force_not_null { "force not null" } else { "force null" };
            return Err(requires_csv_error(what));
        }
    }
    BranchMode::check_file_access()?;
    let file = std::fs::File::open(&name)
        .map_err(|error| super::files::could_not_open_error(&name, "reading", &error))?;
    let mut input = Input::new(Source::File(file));
    if options.format != CopyFormat::Binary {
        input.set_source_encoding(options.encoding.unwrap_or(scope.tx.client_encoding()));
    }
    let (places, columns): (Vec<_>, _) = input_columns(&table).unzip();
    let env = scope.env();
    let storage = scope.storage_context();
    let context = ExecContext { env: &env, storage: &storage };
    let defaults =
        options.default_marker.as_ref().map(|_| ColumnDefaults::new(scope, &context, &table, &places));
    let mut rows = CopyRows::new(input, options, columns, table.name.clone(), &env);
    rows.defaults = defaults.transpose()?;
    let (mut values, mut row) = (Vec::new(), vec![Datum::Null; table.desc.len()]);
    redoubt_buffer::run_blocking(|| {
        while rows.next_row(&mut values).map_err(|error| rows.add_error_context(error))?.is_some() {
            places.iter().zip(values.drain(..)).for_each(|(at, value)| row[*at] = value);
            emit(&row)?;
        }
        rows.on_all_rows_stored();
        Ok(())
    })
}

fn input_columns(table: &Relation) -> impl Iterator<Item = (usize, CopyInputColumn)> {
    let stored =
        table.desc.attrs.iter().enumerate().filter(|(_, column)| !column.dropped && column.generated == 0);
    stored.map(|(at, attribute)| {
        let is_on = |name| {
            let mut options =
                table.attributes[at].attfdwoptions.iter().flatten().map(|option| to_def_elem(option));
            options.any(|option| option.name.as_str() == name && matches!(option_boolean(&option), Ok(true)))
        };
        (
            at,
            CopyInputColumn {
                attribute: attribute.clone(),
                force_not_null: is_on("force_not_null"),
                force_null: is_on("force_null"),
            },
        )
    })
}

/// Returns the file name and the COPY options for reading it.
fn table_options(options: &[impl AsRef<str>]) -> PgResult<(String, CopyOptions)> {
    let elements = options.iter().map(|option| to_def_elem(option.as_ref()));
    let (file, rest): (Vec<_>, Vec<_>) = elements.partition(|option| option.name.as_str() == "filename");
    if rest.iter().any(|option| option.name.as_str() == "program") {
        return Err(PgError::unsupported("option \"program\" of file_fdw"));
    }
    let options = CopyOptions::read(&rest, true).map_err(redoubt_analyze::without_position)?;
    let message = "either filename or program is required for file_fdw foreign tables";
    let name = file
        .first()
        .and_then(DefElem::value_text)
        .ok_or_else(|| PgError::new(code::FDW_DYNAMIC_PARAMETER_VALUE_NEEDED, message))?;
    Ok((name, options))
}

fn to_def_elem(option: &str) -> DefElem {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    DefElem {
        namespace: None,
        name: Ident { name: name.into(), pos: 0 },
        value: Some(DefValue::String(value.into())),
        pos: 0,
    }
}
