//! Tablespaces. They are only names with owners and privileges, because all pages are stored on the cluster's single
//! volume.

use crate::ddl::objects::named_object::{
    check_administrator, check_name_available, check_usage_or_create_privilege, find_row_by_name,
    skip_with_notice, unqualified_ref,
};
use crate::ddl::roles::role::role_oid;
use crate::ddl::tables::storage_options::{remove_options, tablespace_options};
use crate::ddl::text_search::lock_owned_object;
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::{PgClass, PgDatabase, PgShdepend, PgTablespace};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{DefElem, Ident, ObjectType, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_txn::{LockOutcome, LockTag, LockWait};
use redoubt_version::is_built_in;

const DEFAULT_TABLESPACE_OID: Oid = 1663;
const GLOBAL_TABLESPACE_OID: Oid = 1664;

pub(crate) fn create_tablespace(
    tx: Transaction<'_>,
    name: &Ident,
    owner: Option<&RoleSpec>,
    location: &str,
    options: &[DefElem],
) -> PgResult<()> {
    tx.check_outside_block("CREATE TABLESPACE")?;
    check_administrator(tx, "create", "a tablespace", name)?;
    // Accept an empty location, because pg_dumpall produces one when it dumps this server.
    if !location.is_empty() && !location.starts_with('/') {
        return Err(PgError::new(
            code::INVALID_OBJECT_DEFINITION,
            "tablespace location must be an absolute path",
        ));
    }
    check_name(name.as_str())?;
    let scope = StatementScope::current(tx)?;
    let owner = owner.map_or(Ok(tx.session_info.user_oid()), |role| role_oid(&scope, role))?;
    check_name_available(&scope, class::TABLESPACE, None, name, false)?;
    let (ddl, spcoptions) = (Ddl::new(scope.store(), &scope.search_path), tablespace_options(None, options)?);
    let row = PgTablespace {
        oid: ddl.allocate_oid()?,
        spcname: name.name.clone(),
        spcowner: owner,
        spcacl: None,
        spcoptions,
    };
    if !location.is_empty() {
        tx.send_notice(
            code::SUCCESSFUL_COMPLETION,
            format!("location \"{location}\" is not used: all tablespaces are on the cluster's volume"),
        );
    }
    ddl.create_object(&row, row.oid, &ObjectDependencies { owner, ..Default::default() })
}

pub(crate) fn check_name(name: &str) -> PgResult<()> {
    if !name.starts_with("pg_") {
        return Ok(());
    }
    Err(PgError::new(code::RESERVED_NAME, format!("unacceptable tablespace name \"{name}\""))
        .detail("The prefix \"pg_\" is reserved for system tablespaces."))
}

pub(crate) fn set_options(
    tx: Transaction<'_>,
    name: &Ident,
    options: &[DefElem],
    reset: bool,
) -> PgResult<()> {
    let (scope, address) = lock_owned_object(tx, ObjectType::Tablespace, &unqualified_ref(name))?;
    if reset && options.iter().any(|option| option.value.is_some()) {
        return Err(PgError::new(code::SYNTAX_ERROR, "RESET must not include values for parameters"));
    }
    let before = scope.catalog().row_by_oid::<PgTablespace>(address.object)?.spcoptions;
    let after = if reset {
        remove_options(before.as_deref(), options)
    } else {
        tablespace_options(before.as_deref(), options)?
    };
    Ddl::new(scope.store(), &scope.search_path).update_by_oid::<PgTablespace>(
        index::TABLESPACE_OID,
        address.object,
        |row| row.spcoptions = after,
    )
}

pub(crate) fn drop_tablespace(tx: Transaction<'_>, name: &Ident, if_exists: bool) -> PgResult<()> {
    tx.check_outside_block("DROP TABLESPACE")?;
    let removed =
        lock_owned_object(tx, ObjectType::Tablespace, &unqualified_ref(name)).and_then(|(scope, address)| {
            let key = [address.class, address.object].map(Datum::Oid);
            if !scope.catalog().probe::<PgShdepend>(index::SHDEPEND_REFERENCE, &key)?.is_empty() {
                let message = format!("tablespace \"{}\" is not empty", name.name);
                return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            let ddl = Ddl::new(scope.store(), &scope.search_path);
            ddl.set_comment(address, None)?;
            ddl.drop_objects(&[address], DeletionBehavior::Restrict).map(drop)
        });
    skip_with_notice(tx, if_exists, removed)
}

/// Assigns a relation to the specified tablespace. If none is specified, uses that of its partitioned parent, or else
/// `default_tablespace`.
pub(crate) fn assign_tablespace(
    tx: Transaction<'_>,
    relation: Oid,
    specified: Option<&Ident>,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(relation)?;
    let parent =
        relation.parents.first().filter(|_| relation.class.relispartition).map(|oid| scope.relation(*oid));
    let inherited = parent.transpose()?.map_or(0, |parent| parent.class.reltablespace);
    let chosen = match specified {
        Some(name) => find_row_by_name::<PgTablespace>(&scope, name)?.oid,
        None if inherited != 0 || relation.persistence.is_temporary() => inherited,
        None => scope
            .catalog()
            .tablespace_by_name(&tx.settings.text(Parameter::DefaultTablespace))?
            .map_or(0, |row| row.oid),
    };
    let stored = to_reltablespace(&scope, chosen)?;
    if stored == relation.class.reltablespace {
        return Ok(());
    }
    if stored != 0 && !tx.state.modes.is_recreating_definition.get() {
        check_usage_or_create_privilege(&scope, tx.session_info.user_oid(), class::TABLESPACE, stored)?;
    }
    Ddl::new(scope.store(), &scope.search_path).set_tablespace(relation.oid, stored)
}

/// Assigns a new table to a tablespace, like [`assign_tablespace`]. Naming the default tablespace is rejected for a
/// partitioned table, because the catalogs cannot distinguish that from naming none.
pub(crate) fn assign_table_tablespace(
    tx: Transaction<'_>,
    table: Oid,
    specified: Option<&Ident>,
) -> PgResult<()> {
    if let Some(name) = specified {
        let scope = StatementScope::current(tx)?;
        if scope.relation(table)?.kind == RelKind::PartitionedTable
            && find_row_by_name::<PgTablespace>(&scope, name)?.oid == database_tablespace(&scope)?
        {
            let message = "cannot specify default tablespace for partitioned relations";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
    }
    assign_tablespace(tx, table, specified)
}

/// Returns the name of an index's tablespace, for the TABLESPACE clause of another index that must go in the same one.
pub(crate) fn tablespace_clause(scope: &StatementScope<'_>, index: Oid) -> PgResult<Option<Ident>> {
    let oid = Some(scope.relation(index)?.class.reltablespace)
        .filter(|oid| *oid != 0)
        .unwrap_or(database_tablespace(scope)?);
    Ok(scope.catalog().tablespace_by_oid(oid)?.map(|row| Ident { name: row.spcname.clone(), pos: 0 }))
}

pub(crate) fn move_all_relations(
    tx: Transaction<'_>,
    object: ObjectType,
    [from, to]: [&Ident; 2],
    owners: &[RoleSpec],
    nowait: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let owners = owners.iter().map(|role| role_oid(&scope, role)).collect::<PgResult<Vec<_>>>()?;
    let [source, target] =
        [from, to].map(|name| to_reltablespace(&scope, find_row_by_name::<PgTablespace>(&scope, name)?.oid));
    let (source, word) = (target.and(source)?, object.tag_name().to_lowercase());
    let mut rows = scope.catalog().scan::<PgClass>()?;
    rows.retain(|row| {
        let is_users = !is_built_in(row.oid) && !row.relpersistence.is_temporary();
        is_users
            && row.reltablespace == source
            && redoubt_statement::object_names::relkind_name(row.relkind) == word
            && (owners.is_empty() || owners.contains(&row.relowner))
    });
    if rows.is_empty() {
        tx.send_notice(
            code::NO_DATA_FOUND,
            format!("no matching relations in tablespace \"{}\" found", from.name),
        );
    }
    for row in rows {
        crate::ddl::roles::owner::check_object_owner(&scope, ObjectAddress::relation(row.oid), false)?;
        let tag = LockTag::Relation { database: tx.session_info.database, relation: row.oid };
        if tx.txn().lock(
            tag,
            LockMode::AccessExclusive,
            if nowait { LockWait::NoWait } else { LockWait::Block },
        )? == LockOutcome::NotAvailable
        {
            let message = format!("aborting because lock on relation \"{}\" is not available", row.relname);
            return Err(PgError::new(code::OBJECT_IN_USE, message));
        }
        if scope.catalog().relation_by_oid(row.oid)?.is_some() {
            assign_tablespace(tx, row.oid, Some(to))?;
        }
    }
    Ok(())
}

/// Checks that the current role may move relations into a tablespace.
pub(crate) fn check_may_use_tablespace(tx: Transaction<'_>, name: &Ident) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    match to_reltablespace(&scope, find_row_by_name::<PgTablespace>(&scope, name)?.oid)? {
        0 => Ok(()),
        other => {
            check_usage_or_create_privilege(&scope, tx.session_info.user_oid(), class::TABLESPACE, other)
        }
    }
}

/// Resolves and validates the tablespace that a statement names for a database. `source` is the database whose
/// relations the tablespace will contain.
pub(crate) fn resolve_database_tablespace(
    scope: &StatementScope<'_>,
    name: &Ident,
    source: &PgDatabase,
) -> PgResult<Oid> {
    let oid = find_row_by_name::<PgTablespace>(scope, name)?.oid;
    if oid == source.dattablespace {
        return Ok(oid);
    }
    check_usage_or_create_privilege(scope, scope.session_info().user_oid(), class::TABLESPACE, oid)?;
    if oid == GLOBAL_TABLESPACE_OID {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            "pg_global cannot be used as default tablespace",
        ));
    }
    let users: Vec<PgShdepend> =
        scope.catalog().probe(index::SHDEPEND_REFERENCE, &[class::TABLESPACE, oid].map(Datum::Oid))?;
    if users.iter().any(|user| user.dbid == source.oid) {
        let message = format!(
            "some relations of database \"{}\" are already in tablespace \"{}\"",
            source.datname, name.name
        );
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    Ok(oid)
}

/// Returns the current database's default tablespace.
fn database_tablespace(scope: &StatementScope<'_>) -> PgResult<Oid> {
    Ok(scope
        .catalog()
        .database_by_oid(scope.session_info().database)?
        .map_or(DEFAULT_TABLESPACE_OID, |row| row.dattablespace))
}

/// Returns the `pg_class.reltablespace` value for a tablespace, which is 0 for the database's default.
fn to_reltablespace(scope: &StatementScope<'_>, tablespace: Oid) -> PgResult<Oid> {
    match tablespace {
        _ if tablespace == database_tablespace(scope)? => Ok(0),
        GLOBAL_TABLESPACE_OID => Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            "only shared relations can be placed in pg_global tablespace",
        )),
        other => Ok(other),
    }
}
