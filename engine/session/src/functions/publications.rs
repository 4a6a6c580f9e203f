//! `pg_get_publication_tables`.

use super::{make_record, project_declared_columns};
use redoubt_catalog::RelKind;
use redoubt_catalog::rows::{CatalogRow, PgClass, PgPublicationRel};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{INT2VECTOR, OID, PG_NODE_TREE};
use redoubt_functions::{CallContext, Datum, Rows};
use redoubt_statement::env::StatementEnv;
use redoubt_version::Behavior;

/// Lists the tables of one publication, or of an array of publications.
pub(super) fn published_tables(
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let (all, mut publications) = (env.catalog.publications()?, Vec::new());
    for name in if let Datum::Array(names) = &args[0] { &names.elems[..] } else { args } {
        if name.is_null() {
            return Err(PgError::new(
                code::NULL_VALUE_NOT_ALLOWED,
                "null array element not allowed in this context",
            ));
        }
        let name = name.as_str()?;
        let missing =
            || PgError::new(code::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist"));
        publications.push(all.iter().find(|row| *row.pubname == *name).ok_or_else(missing)?);
    }
    let (mut tables, mut rows) = (env.catalog.scan::<PgClass>()?, Vec::new());
    tables.retain(PgClass::is_publishable);
    tables.sort_by_key(|table| table.oid);
    for table in tables {
        let table = env.scope.relation(table.oid)?;
        let shown =
            publications.iter().map(|publication| env.catalog.published_target_table(publication, &table));
        let shown = shown.collect::<PgResult<Vec<_>>>()?;
        // If any of the publications publishes a partition under an ancestor's name, a subscriber must not copy the
        // partition again.
        if shown.iter().flatten().any(|shown| shown.oid != table.oid) {
            continue;
        }
        for (publication, shown) in publications.iter().zip(shown) {
            if shown.is_none() || table.kind == RelKind::PartitionedTable && !publication.pubviaroot {
                continue;
            }
            let (prpubid, prrelid) = (publication.oid, table.oid);
            // A table that is published through its schema has no row filter or column list.
            let is_whole = env.catalog.publication_namespace_row(prpubid, table.namespace)?.is_some();
            let member = env.catalog.publication_rel_row(prpubid, prrelid)?.filter(|_| !is_whole);
            let mut member =
                member.unwrap_or(PgPublicationRel { oid: 0, prpubid, prrelid, prqual: None, prattrs: None });
            if member.prattrs.is_none() && Behavior::PublishedGeneratedColumns.is_enabled() {
                member.prattrs =
                    Some(publication.default_published_columns(&table)).filter(|columns| !columns.is_empty());
            }
            let values = member.to_datums();
            let [.., filter, columns] = &values[..] else { unreachable!("the catalog has five columns") };
            rows.push(make_record([
                ("pubid", OID, Datum::Oid(prpubid)),
                ("relid", OID, Datum::Oid(prrelid)),
                ("attrs", INT2VECTOR, columns.clone()),
                ("qual", PG_NODE_TREE, filter.clone()),
            ]));
        }
    }
    project_declared_columns(env, context, rows)
}
