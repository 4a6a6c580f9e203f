//! IMPORT FOREIGN SCHEMA.

use super::RemoteConnections;
use super::options::parse_boolean_option;
use crate::remote::quote_remote_name;
use redoubt_catalog::rows::PgForeignServer;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::quote_literal;
use redoubt_sql::tree::ImportForeignSchema;
use redoubt_statement::scope::StatementScope;

/// Returns the name and the CREATE FOREIGN TABLE statement of each table to import.
pub(crate) fn table_definitions(
    scope: &StatementScope<'_>,
    server: &PgForeignServer,
    import: &ImportForeignSchema,
) -> PgResult<Vec<(String, String)>> {
    let (mut collations, mut defaults, mut generated, mut not_null) = (true, false, true, true);
    for option in &import.options {
        let choice = match option.name.as_str() {
            "import_collate" => &mut collations,
            "import_default" => &mut defaults,
            "import_generated" => &mut generated,
            "import_not_null" => &mut not_null,
            name => {
                return Err(PgError::new(
                    code::FDW_INVALID_OPTION_NAME,
                    format!("invalid option \"{name}\""),
                ));
            }
        };
        *choice = parse_boolean_option(option.name.as_str(), &option.value)?;
    }
    let (query, schema) = (
        |sql: String| RemoteConnections::for_transaction(scope.tx).query(scope, server, 0, &sql, None),
        quote_literal(import.schema.as_str()),
    );
    let Some([namespace]) =
        query(format!("SELECT oid FROM pg_namespace WHERE nspname = {schema}"))?.into_text_rows()?.pop()
    else {
        let message = format!(
            "schema \"{}\" is not present on foreign server \"{}\"",
            import.schema.name, server.srvname
        );
        return Err(PgError::new(code::FDW_SCHEMA_NOT_FOUND, message));
    };
    let listed: Vec<_> = import.tables.iter().map(|name| quote_literal(name.as_str())).collect();
    let columns = query(format!(
        "SELECT relname, attname, format_type(atttypid, atttypmod), concat(
           (SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation l
            WHERE {collations} AND l.oid = attcollation AND collname <> 'default'),
           (SELECT format(CASE WHEN attgenerated = '' THEN ' DEFAULT %s' ELSE ' GENERATED ALWAYS AS (%s) STORED' END,
                          pg_get_expr(adbin, adrelid)) FROM pg_attrdef
            WHERE adrelid = c.oid AND adnum = attnum AND CASE WHEN attgenerated = '' THEN {defaults} ELSE {generated} END),
           CASE WHEN {not_null} AND attnotnull THEN ' NOT NULL' END)
         FROM pg_class c LEFT JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
         WHERE relnamespace = {} AND relkind IN ('r', 'p', 'v', 'm', 'f') AND {} relname = ANY (ARRAY[{}]::name[])
         ORDER BY relname, attnum",
        quote_literal(&namespace),
        if import.is_limit_to { "" } else { "NOT relispartition AND NOT" },
        listed.join(", "),
    ))?;
    let definition = |columns: &[[String; 4]]| {
        let column = |[_, name, type_name, rest]: &[String; 4]| {
            format!(
                "{} {type_name} OPTIONS (column_name {}){rest}",
                quote_remote_name(name),
                quote_literal(name)
            )
        };
        let (table, columns) = (
            &columns[0][0],
            columns.iter().filter(|row| !row[1].is_empty()).map(column).collect::<Vec<_>>().join(", "),
        );
        let [into, name, server] = [import.into.as_str(), table, &server.srvname].map(quote_remote_name);
        let options = format!("schema_name {schema}, table_name {}", quote_literal(table));
        (
            table.clone(),
            format!("CREATE FOREIGN TABLE {into}.{name} ({columns}) SERVER {server} OPTIONS ({options})"),
        )
    };
    Ok(columns.into_text_rows::<4>()?.chunk_by(|a, b| a[0] == b[0]).map(definition).collect())
}
