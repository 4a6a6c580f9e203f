//! Foreign keys (PostgreSQL's `ATAddForeignKeyConstraint`).

use super::temporal_key::check_periods;
use crate::ddl::objects::lookup::{check_not_system, lock_existing_relation};
use crate::ddl::partitions::referenced_partition::add_referenced_partitions;
use crate::ddl::tables::row_check::{qualified_table_name, query_with_latest_snapshot, schema_name};
use redoubt_catalog::ddl::{Ddl, NewConstraint, NewForeignKey};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{CatalogView, Index, RelKind, RelPersistence, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, io, types};
use redoubt_sql::tree::{ConstraintAttributes, Ident, MatchType, References, ReferentialAction};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;
use std::sync::Arc;

/// A FOREIGN KEY constraint as written in the statement.
#[derive(Clone, Debug)]
pub(crate) struct ForeignKeySpec {
    /// The name from the CONSTRAINT clause, if any.
    pub name: Option<Arc<str>>,
    /// The referencing columns.
    pub columns: Vec<Ident>,
    /// The REFERENCES clause.
    pub references: References,
    /// Attributes such as DEFERRABLE and NOT VALID.
    pub attributes: ConstraintAttributes,
}

/// The B-tree strategy number for equality.
const BT_EQUAL_STRATEGY: i16 = 3;

/// The equality operators for one column of a foreign key and the column that it references.
struct KeyEqualityOperators {
    pk_eq_fk: Oid,
    pk_eq_pk: Oid,
    fk_eq_fk: Oid,
}

/// Adds a foreign key to a table that the transaction has locked, and returns its OID. If `check` is set, existing rows
/// are verified unless the key is NOT VALID. `propagate_foreign_key` adds the key to partitions.
pub(crate) fn add_foreign_key(
    tx: Transaction<'_>,
    table: Oid,
    spec: &ForeignKeySpec,
    check: bool,
) -> PgResult<Oid> {
    // Neither table's rows may change until the constraint is visible to all transactions.
    let scope = StatementScope::current(tx)?;
    let own = scope.find_relation(&spec.references.table)?;
    let referenced = match own.filter(|found| found.oid == table) {
        Some(own) => own,
        None => lock_existing_relation(tx, &spec.references.table, LockMode::ShareRowExclusive)?,
    };
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    check_may_reference_table(&relation, &referenced)?;
    if relation.kind == RelKind::PartitionedTable
        && spec.attributes.not_valid
        && !Behavior::ExtendedPartitioning.is_enabled()
    {
        return Err(partitioned_foreign_key_error(&relation, "add NOT VALID foreign key", &referenced.name)
            .detail("This feature is not yet supported on partitioned tables."));
    }
    let columns = key_columns(&relation, &spec.columns)?;
    check_periods(&spec.references, None)?;
    let (index, target) = referenced_key(&scope.catalog(), &referenced, &spec.references)?;
    check_periods(&spec.references, Some(&index))?;
    tx.check_may_reference(&scope, &referenced, &target)?;
    if columns.len() != target.len() {
        let message = "number of referencing and referenced columns for foreign key disagree";
        return Err(PgError::new(code::INVALID_FOREIGN_KEY, message));
    }
    let name = choose_foreign_key_name(&scope.catalog(), &relation, spec)?;
    check_generated_columns(&relation, &columns, &spec.references)?;
    let mut foreign = NewForeignKey {
        table: referenced.oid,
        columns: target.clone(),
        on_update: action_code(spec.references.on_update),
        on_delete: action_code(spec.references.on_delete),
        match_type: if spec.references.match_type == MatchType::Full { 'f' } else { 's' },
        set_columns: on_delete_set_columns(&relation, &columns, &spec.references)?,
        pk_fk_operators: Vec::new(),
        pk_pk_operators: Vec::new(),
        fk_fk_operators: Vec::new(),
    };
    for (own, other) in columns.iter().zip(&target) {
        let operators = find_equality_operators(&scope, &name, &relation, *own, &referenced, *other, &index)?;
        foreign.pk_fk_operators.push(operators.pk_eq_fk);
        foreign.pk_pk_operators.push(operators.pk_eq_pk);
        foreign.fk_fk_operators.push(operators.fk_eq_fk);
    }
    let enforced = spec.attributes.is_enforced();
    let validate = check && enforced && !spec.attributes.not_valid;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let initially_deferred = spec.attributes.initially_deferred == Some(true);
    let constraint = ddl.create_constraint(&NewConstraint {
        index: index.oid,
        columns,
        deferrable: spec.attributes.deferrable == Some(true) || initially_deferred,
        initially_deferred,
        validated: enforced && (validate || !check),
        enforced,
        has_period: spec.references.from_period,
        foreign_key: Some(foreign),
        no_inherit: relation.kind != RelKind::PartitionedTable,
        ..NewConstraint::new('f', relation.namespace, table, name)
    })?;
    ddl.create_action_triggers(constraint)?;
    add_referenced_partitions(tx, constraint)?;
    ddl.create_check_triggers(constraint)?;
    if validate && relation.kind != RelKind::PartitionedTable {
        check_references(tx, constraint)?;
    }
    Ok(constraint)
}

fn choose_foreign_key_name(
    catalog: &CatalogView<'_>,
    table: &Relation,
    spec: &ForeignKeySpec,
) -> PgResult<String> {
    if let Some(name) = &spec.name {
        return Ok(name.to_string());
    }
    let addition = spec.columns.iter().map(Ident::as_str).collect::<Vec<_>>().join("_");
    catalog.choose_constraint_name(&table.name, Some(&addition), "fkey", table.namespace, &[])
}

/// Verifies that every row of a foreign key's table has a matching row in the referenced table.
///
/// # Errors
/// `23503` if a row has none.
pub(crate) fn check_references(tx: Transaction<'_>, constraint: Oid) -> PgResult<()> {
    // An online rewrite recreates a key only if its columns keep their values.
    if crate::ddl::online::is_noting_work(tx) && tx.state.modes.is_recreating_definition.get() {
        return Ok(());
    }
    let scope = StatementScope::current(tx)?;
    let row = scope.catalog().constraint_by_oid(constraint)?;
    let row = row.ok_or_else(|| PgError::internal("the foreign key has gone"))?;
    let (table, referenced) =
        (scope.relation(row.conrelid)?, scope.open_relation(row.confrelid, LockMode::RowShare)?);
    for index in
        [scope.catalog().relation_indexes(&table)?, scope.catalog().relation_indexes(&referenced)?].concat()
    {
        tx.lock_relation(&scope, index.oid, LockMode::AccessShare)?;
    }
    let text = referencing_keys_query(&scope, &row, false)?;
    let found = query_with_latest_snapshot(tx, &text, 1)?;
    let Some(values) = found.first() else { return Ok(()) };
    let message = format!(
        "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
        table.name, row.conname
    );
    let error = PgError::new(code::FOREIGN_KEY_VIOLATION, message)
        .table(schema_name(tx, &table)?, &*table.name)
        .constraint(&*row.conname);
    if values.iter().any(Datum::is_null) {
        return Err(error.detail("MATCH FULL does not allow mixing of null and nonnull key values."));
    }
    let key = format_key(&scope, &row, values)?;
    Err(error.detail(format!("Key {key}is not present in table \"{}\".", referenced.name)))
}

/// Formats the referencing columns and their values as `(a, b)=(1, 2) `. Returns an empty string if the user may not
/// read them.
pub(crate) fn format_key(
    scope: &StatementScope<'_>,
    row: &PgConstraint,
    values: &[Datum],
) -> PgResult<String> {
    let (table, columns) = (scope.relation(row.conrelid)?, row.conkey.as_deref().unwrap_or_default());
    if !scope.tx.may_read_columns(scope, table.oid, columns)? {
        return Ok(String::new());
    }
    let (mut names, mut texts) = (Vec::new(), Vec::new());
    for (attnum, value) in columns.iter().zip(values) {
        let attribute = &table.desc.attrs[*attnum as usize - 1];
        names.push(attribute.name.to_string());
        texts.push(io::output_string(value, attribute.type_oid, &scope.env())?);
    }
    Ok(format!("({})=({}) ", names.join(", "), texts.join(", ")))
}

/// Builds a query for the referencing keys that have a match in the referenced table or, if `present` is false, that
/// have none.
pub(crate) fn referencing_keys_query(
    scope: &StatementScope<'_>,
    row: &PgConstraint,
    present: bool,
) -> PgResult<String> {
    let (table, referenced) = (&*scope.relation(row.conrelid)?, &*scope.relation(row.confrelid)?);
    let only = |relation: &Relation| if relation.kind == RelKind::PartitionedTable { "" } else { "ONLY " };
    let name =
        |relation: &Relation, attnum: i16| quote_identifier(&relation.desc.attrs[attnum as usize - 1].name);
    let own = row.conkey.as_deref().unwrap_or_default();
    let target = row.confkey.as_deref().unwrap_or_default();
    let operators = row.conpfeqop.as_deref().unwrap_or_default();
    let mut pairs = Vec::new();
    for ((own, other), operator) in own.iter().zip(target).zip(operators) {
        let (left, right) = (format!("pk.{}", name(referenced, *other)), format!("fk.{}", name(table, *own)));
        let (other, own) =
            (&referenced.desc.attrs[*other as usize - 1], &table.desc.attrs[*own as usize - 1]);
        pairs.push(scope.catalog().key_comparison_sql(*operator, (&left, other), (&right, own))?);
    }
    let list: Vec<String> = own.iter().map(|attnum| format!("fk.{}", name(table, *attnum))).collect();
    let is_set: Vec<String> = list.iter().map(|column| format!("{column} IS NOT NULL")).collect();
    let is_set = is_set.join(if row.confmatchtype == 'f' { " OR " } else { " AND " });
    let select = format!(
        "SELECT {} FROM {}{} fk",
        list.join(", "),
        only(table),
        qualified_table_name(scope.tx, table)?
    );
    let (other, pairs) = (
        format!("{}{} pk", only(referenced), qualified_table_name(scope.tx, referenced)?),
        pairs.join(" AND "),
    );
    if row.conperiod && !present {
        let (needed, period) = (&list[own.len() - 1], name(referenced, target[own.len() - 1]));
        let covered = format!("SELECT range_agg(pk.{period}) FROM {other} WHERE {pairs}");
        return Ok(format!("{select} WHERE ({is_set}) AND ({needed} <@ ({covered})) IS NOT TRUE"));
    }
    let (first, test) = (name(referenced, target[0]), if present { "NOT NULL" } else { "NULL" });
    Ok(format!("{select} LEFT OUTER JOIN {other} ON ({pairs}) WHERE pk.{first} IS {test} AND ({is_set})"))
}

/// Builds the error for an unsupported operation on a partitioned table's foreign key. PostgreSQL rejects the same
/// operations.
pub(crate) fn partitioned_foreign_key_error(table: &Relation, what: &str, referenced: &str) -> PgError {
    let message = format!(
        "cannot {what} on partitioned table \"{}\" referencing relation \"{referenced}\"",
        table.name
    );
    PgError::new(code::WRONG_OBJECT_TYPE, message)
}

fn check_may_reference_table(table: &Relation, referenced: &Relation) -> PgResult<()> {
    if !matches!(referenced.kind, RelKind::Table | RelKind::PartitionedTable) {
        let message = format!("referenced relation \"{}\" is not a table", referenced.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    check_not_system(referenced)?;
    let (word, allowed) = match table.persistence {
        RelPersistence::Permanent => (
            "permanent tables may reference only permanent tables",
            referenced.persistence == RelPersistence::Permanent,
        ),
        RelPersistence::Unlogged => (
            "unlogged tables may reference only permanent or unlogged tables",
            matches!(referenced.persistence, RelPersistence::Permanent | RelPersistence::Unlogged),
        ),
        _ => ("temporary tables may reference only temporary tables", referenced.persistence.is_temporary()),
    };
    if allowed {
        return Ok(());
    }
    Err(PgError::new(code::INVALID_TABLE_DEFINITION, format!("constraints on {word}")))
}

/// Resolves a foreign key's column names to attribute numbers in one of its tables.
fn key_columns(table: &Relation, names: &[Ident]) -> PgResult<Vec<i16>> {
    const MAX_KEY_COLUMNS: usize = 32;
    if names.len() > MAX_KEY_COLUMNS {
        let message = format!("cannot have more than {MAX_KEY_COLUMNS} keys in a foreign key");
        return Err(PgError::new(code::TOO_MANY_COLUMNS, message));
    }
    let number = |name: &Ident| {
        let at = table.desc.position(name.as_str()).ok_or_else(|| {
            if redoubt_catalog::ddl::system_column(name.as_str()).is_some() {
                let message = "system columns cannot be used in foreign keys";
                return PgError::new(code::FEATURE_NOT_SUPPORTED, message);
            }
            let message =
                format!("column \"{}\" referenced in foreign key constraint does not exist", name.name);
            PgError::new(code::UNDEFINED_COLUMN, message)
        })?;
        Ok(at as i16 + 1)
    };
    names.iter().map(number).collect()
}

/// Returns the unique index that a foreign key references, and the referenced columns in the constraint's order.
fn referenced_key(
    catalog: &CatalogView<'_>,
    table: &Relation,
    references: &References,
) -> PgResult<(Arc<Index>, Vec<i16>)> {
    let names = &references.columns;
    let deferrable = |name: &str| {
        let message = format!("cannot use a deferrable {name} for referenced table \"{}\"", table.name);
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    };
    if names.is_empty() {
        let index = match table.primary_key {
            Some(oid) => catalog.index_by_oid(oid)?.filter(|index| index.row.indisvalid),
            None => None,
        };
        let Some(index) = index else {
            let message = format!("there is no primary key for referenced table \"{}\"", table.name);
            return Err(PgError::new(code::UNDEFINED_OBJECT, message));
        };
        if !index.row.indimmediate {
            return deferrable("primary key");
        }
        let columns = index.columns[..index.key_column_count].iter().map(|column| column.attnum).collect();
        return Ok((index, columns));
    }
    let columns = key_columns(table, names)?;
    if (1..columns.len()).any(|at| columns[..at].contains(&columns[at])) {
        let message = "foreign key referenced-columns list must not contain duplicates";
        return Err(PgError::new(code::INVALID_FOREIGN_KEY, message));
    }
    let mut found_deferrable = false;
    let mut indexes = catalog.relation_indexes(table)?;
    indexes.sort_by_key(|index| index.row.indisexclusion);
    for index in indexes {
        let has_period = index.row.indisexclusion
            && columns.last() == Some(&index.columns[index.key_column_count - 1].attnum);
        let fits = index.row.indisunique
            && (has_period || !references.references_period)
            && index.row.indisvalid
            && index.predicate.is_none()
            && index.key_column_count == columns.len()
            && index.columns.iter().all(|column| column.expression.is_none())
            && index.columns[..index.key_column_count].iter().all(|column| columns.contains(&column.attnum));
        if fits && index.row.indimmediate {
            return Ok((index, columns));
        }
        found_deferrable |= fits;
    }
    if found_deferrable {
        return deferrable("unique constraint");
    }
    let message =
        format!("there is no unique constraint matching given keys for referenced table \"{}\"", table.name);
    Err(PgError::new(code::INVALID_FOREIGN_KEY, message))
}

fn find_equality_operators(
    scope: &StatementScope<'_>,
    constraint: &str,
    table: &Relation,
    own: i16,
    referenced: &Relation,
    other: i16,
    index: &Index,
) -> PgResult<KeyEqualityOperators> {
    let catalog = scope.catalog();
    let at = index.columns.iter().position(|column| column.attnum == other);
    let at = at.ok_or_else(|| PgError::internal("a foreign key's index has other columns"))?;
    let column = &index.columns[at];
    // A temporal key uses its own exclusion operators instead of B-tree equality.
    let member = referenced
        .exclusion_operators(index.oid)
        .map(|all| catalog.strategy_in_family(all[at], column.opfamily));
    let strategy = member.transpose()?.flatten().map_or(BT_EQUAL_STRATEGY, |member| member.amopstrategy);
    let (own_attr, other_attr) =
        (&table.desc.attrs[own as usize - 1], &referenced.desc.attrs[other as usize - 1]);
    let refuse = |code, reason: String| {
        let (from, to) = Behavior::ForeignKeyMismatchNamesSides
            .select_if_enabled((" of the referencing table", " of the referenced table"), ("", ""));
        let detail =
            format!("Key columns \"{}\"{from} and \"{}\"{to} {reason}.", own_attr.name, other_attr.name);
        Err(PgError::new(code, format!("foreign key constraint \"{constraint}\" cannot be implemented"))
            .detail(detail))
    };
    if own_attr.collation != other_attr.collation
        && Behavior::ExtendedCollations.is_enabled()
        && let Some(from) = catalog.collation_by_oid(own_attr.collation)?
        && let Some(to) = catalog.collation_by_oid(other_attr.collation)?
        && !(from.collisdeterministic && to.collisdeterministic)
    {
        let rule = "If either collation is nondeterministic, then both collations have to be the same";
        return refuse(
            code::COLLATION_MISMATCH,
            format!("have incompatible collations: \"{}\" and \"{}\".  {rule}", from.collname, to.collname),
        );
    }
    let (family, input) = (column.opfamily, column.input_type);
    let own_type = catalog.base_type(own_attr.type_oid, -1)?.0;
    let same = catalog.family_operator(family, input, input, strategy)?;
    if same == 0 {
        return Err(PgError::internal(format!("missing equality operator in opfamily {family}")));
    }
    let across = catalog.family_operator(family, input, own_type, strategy)?;
    let own_own = catalog.family_operator(family, own_type, own_type, strategy)?;
    if across != 0 && own_own != 0 {
        return Ok(KeyEqualityOperators { pk_eq_fk: across, pk_eq_pk: same, fk_eq_fk: own_own });
    }
    if coerces_implicitly(&catalog, own_type, other_attr.type_oid, input)? {
        return Ok(KeyEqualityOperators { pk_eq_fk: same, pk_eq_pk: same, fk_eq_fk: same });
    }
    let type_name = |oid| catalog.format_type(oid, None, &scope.search_path);
    let (from, to) = (type_name(own_attr.type_oid)?, type_name(other_attr.type_oid)?);
    refuse(code::DATATYPE_MISMATCH, format!("are of incompatible types: {from} and {to}"))
}

/// Whether a referencing column's type can be implicitly coerced to the input type of the referenced column's index.
fn coerces_implicitly(catalog: &CatalogView<'_>, from: Oid, referenced: Oid, input: Oid) -> PgResult<bool> {
    if matches!(
        input,
        types::ANYARRAY
            | types::ANYENUM
            | types::ANYRANGE
            | types::ANYMULTIRANGE
            | types::RECORD
            | types::ANYELEMENT
    ) {
        return Ok(from == catalog.base_type(referenced, -1)?.0);
    }
    if catalog.is_binary_coercible(from, input)? {
        return Ok(true);
    }
    Ok(catalog.cast(from, input)?.is_some_and(|cast| cast.castcontext == 'i'))
}

fn action_code(action: ReferentialAction) -> char {
    match action {
        ReferentialAction::NoAction => 'a',
        ReferentialAction::Restrict => 'r',
        ReferentialAction::Cascade => 'c',
        ReferentialAction::SetNull => 'n',
        ReferentialAction::SetDefault => 'd',
    }
}

/// Rejects referential actions that would modify a generated column, and foreign keys on virtual columns.
fn check_generated_columns(table: &Relation, columns: &[i16], references: &References) -> PgResult<()> {
    if columns.iter().all(|attnum| table.desc.attrs[*attnum as usize - 1].generated == 0) {
        return Ok(());
    }
    let sets = |action| matches!(action, ReferentialAction::SetNull | ReferentialAction::SetDefault);
    let event = match (references.on_update, references.on_delete) {
        (update, _) if sets(update) || update == ReferentialAction::Cascade => "UPDATE",
        (_, delete) if sets(delete) => "DELETE",
        _ => {
            return crate::ddl::columns::generated::reject_virtual_columns(
                table,
                columns,
                "foreign key constraints",
            );
        }
    };
    let message = format!("invalid ON {event} action for foreign key constraint containing generated column");
    Err(PgError::new(code::SYNTAX_ERROR, message))
}

/// Returns the columns listed in ON DELETE SET NULL or SET DEFAULT.
fn on_delete_set_columns(
    table: &Relation,
    columns: &[i16],
    references: &References,
) -> PgResult<Option<Vec<i16>>> {
    if references.on_delete_columns.is_empty() {
        return Ok(None);
    }
    let named = key_columns(table, &references.on_delete_columns)?;
    for (attnum, name) in named.iter().zip(&references.on_delete_columns) {
        if !columns.contains(attnum) {
            let message = format!(
                "column \"{}\" referenced in ON DELETE SET action must be part of foreign key",
                name.name
            );
            return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message));
        }
    }
    let mut unique: Vec<i16> = Vec::new();
    named.into_iter().for_each(|attnum| {
        if !unique.contains(&attnum) {
            unique.push(attnum);
        }
    });
    Ok(Some(unique))
}
