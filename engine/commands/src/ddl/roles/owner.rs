//! Looks up the owners of objects and checks ownership.

use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_catalog::index_oids;
use redoubt_catalog::rows::{PgPolicy, PgTransform, PgTrigger};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::object_names::relkind_name;
use redoubt_statement::scope::StatementScope;

/// Checks that the current role owns the object. With `or_its_schema`, as for DROP, owning its schema also suffices.
///
/// # Errors
/// `42501` if it does not.
pub(crate) fn check_object_owner(
    scope: &StatementScope<'_>,
    address: ObjectAddress,
    or_its_schema: bool,
) -> PgResult<()> {
    if scope.session_info().is_superuser() {
        return Ok(());
    }
    let Some((owner, schema, words)) = object_owner_info(scope, address)? else { return Ok(()) };
    let catalog = scope.catalog();
    let role = scope.session_info().user_oid();
    if catalog.has_privileges_of(role, owner)? {
        return Ok(());
    }
    if or_its_schema
        && let Some(schema) = catalog.namespace_by_oid(schema)?
        && catalog.has_privileges_of(role, schema.nspowner)?
    {
        return Ok(());
    }
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("must be owner of {words}")))
}

/// Returns an object's owner, its schema (0 for none) and its description for error messages.
pub(crate) fn object_owner_info(
    scope: &StatementScope<'_>,
    address: ObjectAddress,
) -> PgResult<Option<(Oid, Oid, String)>> {
    let catalog = scope.catalog();
    let oid = address.object;
    Ok(match address.class {
        class::RELATION => catalog
            .relation_by_oid(oid)?
            .map(|row| (row.owner, row.namespace, format!("{} {}", relkind_name(row.kind), row.name))),
        class::TYPE => match catalog.type_by_oid(oid)? {
            Some(found) => {
                let shown = catalog.format_type(oid, None, &scope.search_path)?;
                Some((found.row.typowner, found.row.typnamespace, format!("type {shown}")))
            }
            None => None,
        },
        class::PROC => catalog.proc_by_oid(oid)?.map(|row| {
            let word = match row.prokind {
                'a' => "aggregate",
                'p' => "procedure",
                _ => "function",
            };
            (row.proowner, row.pronamespace, format!("{word} {}", row.proname))
        }),
        class::COLLATION => catalog
            .collation_by_oid(oid)?
            .map(|row| (row.collowner, row.collnamespace, format!("collation {}", row.collname))),
        class::OPCLASS => catalog
            .opclass_by_oid(oid)?
            .map(|row| (row.opcowner, row.opcnamespace, format!("operator class {}", row.opcname))),
        class::OPFAMILY => catalog
            .opfamily_by_oid(oid)?
            .map(|row| (row.opfowner, row.opfnamespace, format!("operator family {}", row.opfname))),
        class::OPERATOR => catalog
            .operator_by_oid(oid)?
            .map(|row| (row.oprowner, row.oprnamespace, format!("operator {}", row.oprname))),
        class::TS_CONFIG => catalog.ts_config_by_oid(oid)?.map(|row| {
            (row.cfgowner, row.cfgnamespace, format!("text search configuration {}", row.cfgname))
        }),
        class::TS_DICT => catalog.ts_dict_by_oid(oid)?.map(|row| {
            (row.dictowner, row.dictnamespace, format!("text search dictionary {}", row.dictname))
        }),
        class::NAMESPACE => {
            catalog.namespace_by_oid(oid)?.map(|row| (row.nspowner, 0, format!("schema {}", row.nspname)))
        }
        class::DATABASE => {
            catalog.database_by_oid(oid)?.map(|row| (row.datdba, 0, format!("database {}", row.datname)))
        }
        class::TRANSFORM => {
            object_owner_info(scope, ObjectAddress::type_(catalog.row_by_oid::<PgTransform>(oid)?.trftype))?
        }
        class::POLICY => {
            let rows: Vec<PgPolicy> = catalog.probe(index_oids::POLICY_OID, &[Datum::Oid(oid)])?;
            let table = rows.first().map(|row| scope.relation(row.polrelid)).transpose()?;
            table.map(|table| (table.owner, 0, format!("relation {}", table.name)))
        }
        class::TRIGGER => {
            let rows: Vec<PgTrigger> = catalog.probe(index_oids::TRIGGER_OID, &[Datum::Oid(oid)])?;
            let table = match rows.first() {
                Some(row) => catalog.relation_by_oid(row.tgrelid)?,
                None => None,
            };
            table.map(|table| (table.owner, 0, format!("relation {}", table.name)))
        }
        _ => crate::ddl::objects::named_object::object_owner_info(scope, address)?,
    })
}
