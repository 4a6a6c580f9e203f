//! CREATE and ALTER PUBLICATION.

use super::text_search::lock_owned_object;
use crate::ddl::objects::lookup::lock_existing_relation;
use crate::ddl::objects::named_object::{check_name_available, unqualified_ref};
use crate::options::option_boolean;
use redoubt_analyze::query::{CallForm, Expr};
use redoubt_analyze::{ParseExprKind, analyze_condition, policy_references, visit};
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, ObjectAddress, ObjectDependencies, class};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::{PgPublication, PgPublicationNamespace, PgPublicationRel};
use redoubt_catalog::{RelKind, RelPersistence, Relation};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{self as ast, DefElem, Ident, ListAction, ObjectType, PublicationObject};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{expression_table_info, expression_to_stored, with_analyze_context};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::is_built_in;
use std::sync::Arc;

const OPTION_GENERATED_COLUMNS: &str = "publish_generated_columns";
const OPTION_VIA_ROOT: &str = "publish_via_partition_root";

/// A table listed in a publication statement, or one that inherits from a listed table.
struct ListedTable<'a> {
    table: Arc<Relation>,
    columns: &'a [Ident],
    filter: Option<&'a ast::Expr>,
}

pub(super) fn create_publication(
    tx: Transaction<'_>,
    name: &Ident,
    all_tables: bool,
    members: &[PublicationObject],
    options: &[DefElem],
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    crate::ddl::databases::schema::check_may_create_in_database(&scope)?;
    check_administrator(tx, all_tables, "create FOR ALL TABLES publication")?;
    check_name_available(&scope, class::PUBLICATION, None, name, false)?;
    let (ddl, owner) = (Ddl::new(scope.store(), &scope.search_path), tx.session_info.user_oid());
    let mut row = PgPublication {
        oid: ddl.allocate_oid()?,
        pubname: name.name.clone(),
        pubowner: owner,
        puballtables: all_tables,
        pubinsert: true,
        pubupdate: true,
        pubdelete: true,
        pubtruncate: true,
        pubviaroot: false,
        pubgencols: 'n',
    };
    apply_options(&mut row, options)?;
    ddl.create_object(&row, row.oid, &ObjectDependencies { owner, ..Default::default() })?;
    let schemas = listed_schemas(&scope, members)?;
    check_administrator(tx, !schemas.is_empty(), "create FOR TABLES IN SCHEMA publication")?;
    change_members(tx, &row, ListAction::Add, members, &schemas)?;
    if tx.settings.borrow().has_logical_wal() {
        return Ok(());
    }
    let message = "wal_level is insufficient to publish logical changes";
    let warning = PgError::report(Severity::Warning, code::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    tx.notice(warning.hint("Set wal_level to \"logical\" before creating subscriptions."));
    Ok(())
}

pub(super) fn set_options(tx: Transaction<'_>, name: &Ident, options: &[DefElem]) -> PgResult<()> {
    let (scope, address) = lock_owned_object(tx, ObjectType::Publication, &unqualified_ref(name))?;
    let mut row: PgPublication = scope.catalog().row_by_oid(address.object)?;
    apply_options(&mut row, options)?;
    for member in publication_tables(&scope, row.oid)?.iter().filter(|_| !row.pubviaroot) {
        let table = scope.relation(member.prrelid)?;
        let part =
            member.prqual.as_ref().map(|_| "WHERE clause").or(member.prattrs.as_ref().map(|_| "column list"));
        if let Some(part) = part.filter(|_| table.kind == RelKind::PartitionedTable) {
            let message = format!(
                "cannot set parameter \"{OPTION_VIA_ROOT}\" to false for publication \"{}\"",
                name.name
            );
            return Err(invalid_parameter_error(message).detail(format!(
                "The publication contains a {part} for partitioned table \"{}\", which is not allowed when \
                 \"{OPTION_VIA_ROOT}\" is false.",
                table.name
            )));
        }
    }
    Ddl::new(scope.store(), &scope.search_path)
        .update_by_oid(index::PUBLICATION_OID, row.oid, |old| *old = row)
}

pub(super) fn alter_publication_members(
    tx: Transaction<'_>,
    name: &Ident,
    action: ListAction,
    members: &[PublicationObject],
) -> PgResult<()> {
    let (scope, address) = lock_owned_object(tx, ObjectType::Publication, &unqualified_ref(name))?;
    let (row, schemas) =
        (scope.catalog().row_by_oid::<PgPublication>(address.object)?, listed_schemas(&scope, members)?);
    check_administrator(tx, action != ListAction::Drop && !schemas.is_empty(), "add or set schemas")?;
    if row.puballtables {
        let what = if schemas.is_empty() { "Tables" } else { "Schemas" };
        let message = format!("publication \"{}\" is defined as FOR ALL TABLES", name.name);
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail(format!("{what} cannot be added to or dropped from FOR ALL TABLES publications.")));
    }
    change_members(tx, &row, action, members, &schemas)
}

pub(super) fn publication_schemas(
    scope: &StatementScope<'_>,
    publication: Oid,
) -> PgResult<Vec<PgPublicationNamespace>> {
    Ok(scope
        .catalog()
        .scan::<PgPublicationNamespace>()?
        .into_iter()
        .filter(|row| row.pnpubid == publication)
        .collect())
}

/// Fails if a table is in a publication. Used by SET UNLOGGED.
pub(super) fn check_not_published(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    if scope
        .catalog()
        .probe::<PgPublicationRel>(index::PUBLICATION_REL_PRRELID, &[Datum::Oid(table.oid)])?
        .is_empty()
    {
        return Ok(());
    }
    let message =
        format!("cannot change table \"{}\" to unlogged because it is part of a publication", table.name);
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .detail("Unlogged relations cannot be replicated."))
}

fn publication_tables(scope: &StatementScope<'_>, publication: Oid) -> PgResult<Vec<PgPublicationRel>> {
    scope.catalog().probe(index::PUBLICATION_REL_PRPUBID, &[Datum::Oid(publication)])
}

fn apply_options(row: &mut PgPublication, options: &[DefElem]) -> PgResult<()> {
    let wrong = |message: String| PgError::new(code::SYNTAX_ERROR, message);
    for (at, option) in options.iter().enumerate() {
        if options[..at].iter().any(|other| other.name == option.name) {
            return Err(wrong("conflicting or redundant options".into()).at(Some(option.pos)));
        }
        match option.name.as_str() {
            OPTION_VIA_ROOT => row.pubviaroot = option_boolean(option)?,
            OPTION_GENERATED_COLUMNS if redoubt_version::Behavior::PublishedGeneratedColumns.is_enabled() => {
                let value = option.value_text().unwrap_or_default();
                row.pubgencols = match &*value.to_ascii_lowercase() {
                    "none" => 'n',
                    "stored" => 's',
                    _ => {
                        let message = format!(
                            "invalid value for publication parameter \"{OPTION_GENERATED_COLUMNS}\": \"{value}\""
                        );
                        return Err(wrong(message).detail("Valid values are \"none\" and \"stored\"."));
                    }
                };
            }
            "publish" => {
                let list = option
                    .value_text()
                    .ok_or_else(|| wrong("publish requires a parameter".into()))?
                    .to_lowercase();
                let mut chosen = [false; 4];
                for word in list.trim().split_terminator(',').map(str::trim) {
                    let known =
                        ["insert", "update", "delete", "truncate"].iter().position(|known| *known == word);
                    let unknown = || {
                        wrong(format!("unrecognized value for publication option \"publish\": \"{word}\""))
                    };
                    chosen[known.ok_or_else(unknown)?] = true;
                }
                [row.pubinsert, row.pubupdate, row.pubdelete, row.pubtruncate] = chosen;
            }
            other => return Err(wrong(format!("unrecognized publication parameter: \"{other}\""))),
        }
    }
    Ok(())
}

fn listed_schemas(scope: &StatementScope<'_>, members: &[PublicationObject]) -> PgResult<Vec<Oid>> {
    let mut schemas = Vec::new();
    for member in members {
        let oid = match member {
            PublicationObject::Table { .. } => continue,
            PublicationObject::Schema(Some(name)) => scope.require_schema_by_name(name.as_str())?,
            PublicationObject::Schema(None) => {
                scope.creation_namespace().ok().flatten().ok_or_else(|| {
                    PgError::new(code::UNDEFINED_SCHEMA, "no schema has been selected for CURRENT_SCHEMA")
                })?
            }
        };
        if !schemas.contains(&oid) {
            redoubt_catalog::WriteStore::lock_against_drop(
                scope.store(),
                ObjectAddress::new(class::NAMESPACE, oid),
                redoubt_txn::LockMode::AccessShare,
            )?;
            schemas.push(oid);
        }
    }
    Ok(schemas)
}

/// Locks and returns the tables listed for a publication. Inheritance children are included as separate members.
/// Partitions are not included, because their parent covers them.
fn listed_tables<'a>(
    tx: Transaction<'_>,
    members: &'a [PublicationObject],
) -> PgResult<Vec<ListedTable<'a>>> {
    let mut listed = std::collections::BTreeMap::<Oid, ListedTable<'a>>::new();
    for member in members {
        let PublicationObject::Table { name, columns, filter } = member else { continue };
        let mut tree = vec![lock_existing_relation(tx, &name.name, LockMode::ShareUpdateExclusive)?.oid];
        let mut seen = std::collections::HashSet::new();
        while let Some(oid) = tree.pop() {
            tx.lock_relation(&StatementScope::current(tx)?, oid, LockMode::ShareUpdateExclusive)?;
            let scope = StatementScope::current(tx)?;
            let Some(table) = scope.catalog().relation_by_oid(oid)?.filter(|_| seen.insert(oid)) else {
                continue;
            };
            if name.inherit && table.kind != RelKind::PartitionedTable {
                tree.extend(scope.catalog().direct_children(oid)?.iter().map(|row| row.inhrelid));
            }
            let Some(other) = listed.insert(oid, ListedTable { table, columns, filter: filter.as_deref() })
            else {
                continue;
            };
            let parts = match () {
                () if filter.is_some() || other.filter.is_some() => "WHERE clauses",
                () if !columns.is_empty() || !other.columns.is_empty() => "column lists",
                () => continue,
            };
            let message = format!("conflicting or redundant {parts} for table \"{}\"", other.table.name);
            return Err(PgError::new(code::DUPLICATE_OBJECT, message));
        }
    }
    Ok(listed.into_values().collect())
}

fn change_members(
    tx: Transaction<'_>,
    publication: &PgPublication,
    action: ListAction,
    members: &[PublicationObject],
    schemas: &[Oid],
) -> PgResult<()> {
    let tables = listed_tables(tx, members)?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    if action == ListAction::Drop {
        return ddl
            .drop_objects(
                &members_to_drop(&scope, publication.oid, &tables, schemas)?,
                DeletionBehavior::Cascade,
            )
            .map(drop);
    }
    let old_schemas = publication_schemas(&scope, publication.oid)?;
    let has_schemas = !schemas.is_empty() || action == ListAction::Add && !old_schemas.is_empty();
    let mut rows = tables
        .iter()
        .map(|listed| publication_rel_row(&scope, publication, listed, has_schemas))
        .collect::<PgResult<Vec<_>>>()?;
    let mut schemas = schemas.to_vec();
    if action == ListAction::Set {
        // Unchanged members keep their catalog rows.
        let mut gone = Vec::new();
        for old in publication_tables(&scope, publication.oid)? {
            match rows.iter().position(|(new, _)| {
                (new.prrelid, &new.prqual, &new.prattrs) == (old.prrelid, &old.prqual, &old.prattrs)
            }) {
                Some(at) => drop(rows.remove(at)),
                None => gone.push(ObjectAddress::new(class::PUBLICATION_REL, old.oid)),
            }
        }
        let unlisted = old_schemas.iter().filter(|old| !schemas.contains(&old.pnnspid));
        gone.extend(unlisted.map(|old| ObjectAddress::new(class::PUBLICATION_NAMESPACE, old.oid)));
        schemas.retain(|schema| old_schemas.iter().all(|old| old.pnnspid != *schema));
        ddl.drop_objects(&gone, DeletionBehavior::Cascade)?;
    }
    for (row, needs) in rows {
        if scope.catalog().publication_rel_row(publication.oid, row.prrelid)?.is_some() {
            return Err(already_member_error("relation", &scope.relation(row.prrelid)?.name, publication));
        }
        let automatic =
            &[ObjectAddress::new(class::PUBLICATION, publication.oid), ObjectAddress::relation(row.prrelid)];
        let oid = ddl.allocate_oid()?;
        ddl.create_object(
            &PgPublicationRel { oid, ..row },
            oid,
            &ObjectDependencies { normal: &needs, automatic, ..Default::default() },
        )?;
    }
    schemas.into_iter().try_for_each(|schema| add_schema(&scope, publication, schema))
}

fn members_to_drop(
    scope: &StatementScope<'_>,
    publication: Oid,
    tables: &[ListedTable<'_>],
    schemas: &[Oid],
) -> PgResult<Vec<ObjectAddress>> {
    let missing =
        |what: String| PgError::new(code::UNDEFINED_OBJECT, format!("{what} not part of the publication"));
    let mut found = Vec::new();
    for ListedTable { table, columns, filter } in tables {
        if !columns.is_empty() {
            return Err(PgError::new(
                code::SYNTAX_ERROR,
                "column list must not be specified in ALTER PUBLICATION ... DROP",
            ));
        }
        let row = scope.catalog().publication_rel_row(publication, table.oid)?;
        let row = row.ok_or_else(|| missing(format!("relation \"{}\" is", table.name)))?;
        if filter.is_some() {
            return Err(PgError::new(
                code::SYNTAX_ERROR,
                "cannot use a WHERE clause when removing a table from a publication",
            ));
        }
        found.push(ObjectAddress::new(class::PUBLICATION_REL, row.oid));
    }
    for schema in schemas {
        let (row, name) =
            (scope.catalog().publication_namespace_row(publication, *schema)?, schema_name(scope, *schema)?);
        let row = row.ok_or_else(|| missing(format!("tables from schema \"{name}\" are")))?;
        found.push(ObjectAddress::new(class::PUBLICATION_NAMESPACE, row.oid));
    }
    Ok(found)
}

fn add_schema(scope: &StatementScope<'_>, publication: &PgPublication, schema: Oid) -> PgResult<()> {
    let name = schema_name(scope, schema)?;
    if publication_tables(scope, publication.oid)?.iter().any(|row| row.prattrs.is_some()) {
        let detail = "Schemas cannot be added if any tables that specify a column list are already part of the publication.";
        return Err(invalid_parameter_error(format!(
            "cannot add schema to publication \"{}\"",
            publication.pubname
        ))
        .detail(detail));
    }
    if scope.catalog().publication_namespace_row(publication.oid, schema)?.is_some() {
        return Err(already_member_error("schema", &name, publication));
    }
    if name.starts_with("pg_") {
        return Err(invalid_parameter_error(format!("cannot add schema \"{name}\" to publication")).detail(
            match scope.is_temporary_schema(schema)? {
                true => "Temporary schemas cannot be replicated.",
                false => "This operation is not supported for system schemas.",
            },
        ));
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let row = PgPublicationNamespace { oid: ddl.allocate_oid()?, pnpubid: publication.oid, pnnspid: schema };
    let automatic = &[
        ObjectAddress::new(class::PUBLICATION, publication.oid),
        ObjectAddress::new(class::NAMESPACE, schema),
    ];
    ddl.create_object(&row, row.oid, &ObjectDependencies { automatic, ..Default::default() })
}

/// Returns a table's `pg_publication_rel` row, without its OID, and the columns that it depends on.
fn publication_rel_row(
    scope: &StatementScope<'_>,
    publication: &PgPublication,
    listed: &ListedTable<'_>,
    has_schemas: bool,
) -> PgResult<(PgPublicationRel, Vec<ObjectAddress>)> {
    let table = &listed.table;
    check_publishable(scope, table)?;
    let is_split = table.kind == RelKind::PartitionedTable && !publication.pubviaroot;
    let mut row = PgPublicationRel {
        oid: 0,
        prpubid: publication.oid,
        prrelid: table.oid,
        prqual: None,
        prattrs: None,
    };
    let mut needs = Vec::new();
    if let Some(raw) = listed.filter {
        if is_split {
            return Err(invalid_parameter_error(format!(
                "cannot use publication WHERE clause for relation \"{}\"",
                table.name
            ))
            .detail(format!(
                "WHERE clause cannot be used for a partitioned table when {OPTION_VIA_ROOT} is false."
            )));
        }
        let shape = expression_table_info(table);
        let filter = with_analyze_context(scope, |context| {
            analyze_condition(raw, ParseExprKind::Where, "PUBLICATION WHERE", &shape, context)
        })?;
        let filter = redoubt_statement::stored_text::virtual_columns(scope, table)?.expand(filter);
        check_row_filter(&filter, raw)?;
        (row.prqual, needs) =
            (Some(expression_to_stored(scope, &filter)?), policy_references(&filter, table.oid));
    }
    if listed.columns.is_empty() {
        return Ok((row, needs));
    }
    if has_schemas || is_split {
        let (schema, name) = (schema_name(scope, table.namespace)?, &publication.pubname);
        let place = match has_schemas {
            true => "in publications containing FOR TABLES IN SCHEMA elements".to_string(),
            false => format!("for partitioned tables when {OPTION_VIA_ROOT} is false"),
        };
        return Err(invalid_parameter_error(format!(
            "cannot use column list for relation \"{schema}.{}\" in publication \"{name}\"",
            table.name
        ))
        .detail(format!("Column lists cannot be specified {place}.")));
    }
    let numbers = row.prattrs.insert(column_numbers(table, listed.columns)?);
    needs.extend(numbers.iter().map(|attnum| ObjectAddress::column(table.oid, *attnum)));
    Ok((row, needs))
}

fn check_publishable(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    crate::ddl::roles::owner::check_object_owner(scope, ObjectAddress::relation(table.oid), false)?;
    let not_for = |kind| format!("This operation is not supported for {kind} tables.");
    let detail = match table.persistence {
        _ if table.class.is_publishable() => return Ok(()),
        _ if !matches!(table.kind, RelKind::Table | RelKind::PartitionedTable) => {
            table.kind.unsupported_detail()
        }
        RelPersistence::Temporary => not_for("temporary"),
        RelPersistence::Unlogged => not_for("unlogged"),
        _ => not_for("system"),
    };
    Err(invalid_parameter_error(format!("cannot add relation \"{}\" to publication", table.name))
        .detail(detail))
}

fn column_numbers(table: &Relation, columns: &[Ident]) -> PgResult<Vec<i16>> {
    let mut numbers = std::collections::BTreeSet::new();
    for column in columns {
        let wrong = |code, what| {
            Err(PgError::new(code, format!("{what} column \"{}\" in publication column list", column.name)))
        };
        if redoubt_catalog::ddl::system_column(column.as_str()).is_some() {
            return wrong(code::INVALID_COLUMN_REFERENCE, "cannot use system");
        }
        let attnum = crate::ddl::columns::alter_column::column_number(table, column)?;
        match table.desc.attrs[attnum as usize - 1].generated {
            0 => {}
            b'v' => return wrong(code::INVALID_COLUMN_REFERENCE, "cannot use virtual generated"),
            _ if redoubt_version::Behavior::PublishedGeneratedColumns.is_enabled() => {}
            _ => return wrong(code::INVALID_COLUMN_REFERENCE, "cannot use generated"),
        }
        if !numbers.insert(attnum) {
            return wrong(code::DUPLICATE_OBJECT, "duplicate");
        }
    }
    Ok(numbers.into_iter().collect())
}

/// Checks that a row filter uses nothing that can be dropped or redefined, since it must mean the same whenever a
/// change is decoded.
fn check_row_filter(filter: &Expr, raw: &ast::Expr) -> PgResult<()> {
    let mut fault = None;
    visit::any_node(filter, &mut |node, _| {
        fault = filter_error_detail(node).map(|detail| (detail, find_node_position(node, filter, raw)));
        fault.is_some()
    });
    let Some((detail, position)) = fault else { return Ok(()) };
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "invalid publication WHERE expression")
        .detail(detail)
        .at(Some(position)))
}

/// Finds the position of `node` in the statement's text. Analyzed trees record positions only for columns, so this
/// walks the raw tree in parallel for as long as the shapes match.
fn find_node_position(node: &Expr, within: &Expr, raw: &ast::Expr) -> usize {
    let (parts, written): (&[Expr], Vec<_>) = match (within, raw) {
        (Expr::Call(call), ast::Expr::Op(op)) => (&call.args, op.left.iter().chain([&op.right]).collect()),
        (Expr::And(parts) | Expr::Or(parts), ast::Expr::And { args, .. } | ast::Expr::Or { args, .. }) => {
            (parts, args.iter().collect())
        }
        _ => (&[], Vec::new()),
    };
    let inner = parts
        .iter()
        .zip(written)
        .find(|(part, _)| visit::any_node(part, &mut |other, _| std::ptr::eq(other, node)));
    inner.map_or(raw.location(), |(part, raw)| find_node_position(node, part, raw))
}

fn filter_error_detail(node: &Expr) -> Option<&'static str> {
    let calls = || visit::calls_made_by_node(node);
    Some(match node {
        Expr::Var(var) if var.attno < 0 => "System columns are not allowed.",
        Expr::SubLink(_)
        | Expr::SqlValue { .. }
        | Expr::CoerceViaIo { .. }
        | Expr::ArrayCoerce { .. }
        | Expr::FieldSelect { .. }
        | Expr::Subscript { .. } => {
            "Only columns, constants, built-in operators, built-in data types, built-in collations, and immutable \
             built-in functions are allowed."
        }
        _ if calls().any(|call| matches!(call.form, CallForm::Operator { oid, .. } if !is_built_in(oid))) => {
            "User-defined operators are not allowed."
        }
        _ if !is_built_in(node.ty().type_oid) => "User-defined types are not allowed.",
        _ if calls().any(|call| !is_built_in(call.proc_oid) || !call.properties.is_immutable()) => {
            "User-defined or built-in mutable functions are not allowed."
        }
        _ if !is_built_in(node.ty().collation)
            || calls().flat_map(|call| &call.args).any(|arg| !is_built_in(arg.ty().collation)) =>
        {
            "User-defined collations are not allowed."
        }
        _ => return None,
    })
}

fn schema_name(scope: &StatementScope<'_>, schema: Oid) -> PgResult<Arc<str>> {
    let gone = || PgError::new(code::UNDEFINED_SCHEMA, format!("schema with OID {schema} does not exist"));
    Ok(scope.catalog().namespace_by_oid(schema)?.ok_or_else(gone)?.nspname.clone())
}

fn check_administrator(tx: Transaction<'_>, is_needed: bool, what: &str) -> PgResult<()> {
    if is_needed && !tx.is_rds_administrator()? {
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("must be superuser to {what}")));
    }
    Ok(())
}

fn already_member_error(word: &str, name: &str, publication: &PgPublication) -> PgError {
    let message = format!("{word} \"{name}\" is already member of publication \"{}\"", publication.pubname);
    PgError::new(code::DUPLICATE_OBJECT, message)
}

fn invalid_parameter_error(message: String) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}
