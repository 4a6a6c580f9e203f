//! Finds a table by name in the catalogs of a moment.

use super::column_types::{describe_columns, parse_number};
use super::connection::PastConnection;
use redoubt_analyze::past_of_wrong_kind_error;
use redoubt_analyze::query::{PastTable, PastTableRequest};
use redoubt_catalog::acl::Privileges;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, io, quote_literal, types};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_version::PostgresVersion;
use std::collections::HashSet;

/// Describes the table that had a name at a moment. It checks no privileges on the table.
pub fn describe_table(
    scope: &StatementScope<'_>,
    moment_us: i64,
    request: &PastTableRequest,
) -> PgResult<PastTable> {
    let moment = io::output_string(&Datum::TimestampTz(moment_us), types::TIMESTAMPTZ, &scope.env())?;
    let connection = match request.earlier.iter().find(|table| table.moment_us == moment_us) {
        Some(table) => PastConnection::of_table(table)?,
        None => {
            check_room_for_moment(scope, request)?;
            PastConnection::open(scope, moment_us, &moment)?
        }
    };
    let Some([schema, _, relid, kind, owner, has_row_security, forces_row_security, rows]) =
        find_relation(scope, &connection, request)?
    else {
        let schema = request.schema.as_ref().map(|schema| format!("{schema}.")).unwrap_or_default();
        let message = format!("relation \"{schema}{}\" did not exist at {moment}", request.name);
        return Err(PgError::new(code::UNDEFINED_TABLE, message));
    };
    let refused = match &*kind {
        "r" | "p" | "m" => None,
        "v" => Some("views"),
        "f" => Some("foreign tables"),
        "S" => Some("sequences"),
        "i" | "I" => Some("indexes"),
        "c" => Some("composite types"),
        _ => Some("TOAST tables"),
    };
    if let Some(kind) = refused {
        return Err(past_of_wrong_kind_error(&request.name, kind));
    }
    let relid = parse_number(&relid)?;
    let (desc, columns) = describe_columns(scope, &connection, relid, &moment)?;
    Ok(PastTable {
        moment_us,
        older_functions: older_functions(&connection)?,
        connection,
        relid,
        schema: schema.into(),
        name: request.name.clone(),
        owner: parse_number(&owner)?,
        has_row_security: has_row_security == "t",
        forces_row_security: forces_row_security == "t",
        estimated_rows: parse_number::<f64>(&rows)?.max(0.0),
        only: request.only,
        desc,
        columns,
    })
}

/// Fails at once if the statement itself uses all the moments that may be open. It would wait for one in vain.
fn check_room_for_moment(scope: &StatementScope<'_>, request: &PastTableRequest) -> PgResult<()> {
    let open: HashSet<_> = request.earlier.iter().map(|table| table.moment_us).collect();
    let limit = scope.tx.settings.int(Parameter::MaxMoments);
    if open.is_empty() || (open.len() as i64) < limit {
        return Ok(());
    }
    let message = format!("a statement can read at most {limit} moments of the past");
    Err(PgError::new(code::CONFIGURATION_LIMIT_EXCEEDED, message).hint("Raise redoubt.max_moments."))
}

fn older_functions(connection: &PastConnection) -> PgResult<Option<Vec<Oid>>> {
    if connection.major_version()? == PostgresVersion::current().major() {
        return Ok(None);
    }
    let rows = connection.text_rows("SELECT oid FROM pg_proc WHERE oid < 10000 ORDER BY oid")?;
    rows.iter().map(|[oid]| parse_number(oid)).collect::<PgResult<_>>().map(Some)
}

/// Returns the row of the relation that the name meant. An unqualified name is looked up in the schemas that then had
/// the names in today's `search_path`, except those that the role may not use today.
fn find_relation(
    scope: &StatementScope<'_>,
    connection: &PastConnection,
    request: &PastTableRequest,
) -> PgResult<Option<[String; 8]>> {
    let mut rows = connection.text_rows::<8>(&format!(
        "SELECT nspname, n.oid, c.oid, relkind, relowner, relrowsecurity, relforcerowsecurity, reltuples \
         FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relname = {} AND relpersistence <> 't'",
        quote_literal(&request.name)
    ))?;
    if let Some(wanted) = &request.schema {
        return Ok(rows.into_iter().find(|[schema, ..]| **schema == **wanted));
    }
    let (path, user) = (scope.tx.settings.search_path(), scope.session_info().current_user());
    let implicit = (!path.iter().any(|name| name == "pg_catalog")).then_some("pg_catalog");
    let listed = path.iter().map(|name| if name == "$user" { &*user } else { name.as_str() });
    for wanted in implicit.into_iter().chain(listed) {
        let Some(index) = rows.iter().position(|[schema, ..]| schema == wanted) else { continue };
        let is_usable = match scope.catalog().namespace_by_oid(parse_number(&rows[index][1])?)? {
            Some(today) => {
                scope.role_has_schema_privilege(scope.session_info().user_oid(), &today, Privileges::USAGE)?
            }
            None => true,
        };
        if is_usable {
            return Ok(Some(rows.swap_remove(index)));
        }
    }
    Ok(None)
}
