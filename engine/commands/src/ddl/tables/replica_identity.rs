//! `ALTER TABLE ... REPLICA IDENTITY`, which sets how logical replication identifies a changed row (PostgreSQL's
//! `ATExecReplicaIdentity`).

use super::alter_table::load_relation;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{Index, Relation};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{Ident, ReplicaIdentity};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

pub(crate) fn set_replica_identity(
    tx: Transaction<'_>,
    table: Oid,
    identity: &ReplicaIdentity,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let scope = StatementScope::current(tx)?;
    let (letter, chosen) = match identity {
        ReplicaIdentity::Default => ('d', None),
        ReplicaIdentity::Full => ('f', None),
        ReplicaIdentity::Nothing => ('n', None),
        ReplicaIdentity::Index(name) => ('i', Some(find_replica_identity_index(&scope, &relation, name)?)),
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_relation(table, |class| class.relreplident = letter)?;
    for index in scope.catalog().relation_indexes(&relation)? {
        let is_chosen = chosen == Some(index.oid);
        if index.row.indisreplident != is_chosen {
            ddl.change_index(index.oid, |row| row.indisreplident = is_chosen)?;
        }
    }
    Ok(())
}

/// Finds the named index and checks that it uniquely identifies every row of the table.
fn find_replica_identity_index(scope: &StatementScope<'_>, table: &Relation, name: &Ident) -> PgResult<Oid> {
    let shown = &name.name;
    let refuse = |code: SqlState, message: String| Err(PgError::new(code, message));
    let Some(found) = scope.catalog().relation_by_name(table.namespace, name.as_str())? else {
        let message = format!("index \"{shown}\" for table \"{}\" does not exist", table.name);
        return refuse(code::UNDEFINED_OBJECT, message);
    };
    let index = scope.catalog().index_by_oid(found.oid)?.filter(|index| index.row.indrelid == table.oid);
    let Some(index) = index else {
        let message = format!("\"{shown}\" is not an index for table \"{}\"", table.name);
        return refuse(code::WRONG_OBJECT_TYPE, message);
    };
    let unfit = |what: &str| format!("cannot use {what} index \"{shown}\" as replica identity");
    if !index.row.indisunique {
        return refuse(code::WRONG_OBJECT_TYPE, unfit("non-unique"));
    }
    if !index.row.indimmediate {
        return refuse(code::FEATURE_NOT_SUPPORTED, unfit("non-immediate"));
    }
    if index.columns.iter().any(|column| column.expression.is_some()) {
        return refuse(code::FEATURE_NOT_SUPPORTED, unfit("expression"));
    }
    if index.predicate.is_some() {
        return refuse(code::FEATURE_NOT_SUPPORTED, unfit("partial"));
    }
    if let Some(column) = first_nullable_column(table, &index) {
        let message = format!(
            "index \"{shown}\" cannot be used as replica identity because column \"{column}\" is nullable"
        );
        return refuse(code::WRONG_OBJECT_TYPE, message);
    }
    Ok(index.oid)
}

fn first_nullable_column<'a>(table: &'a Relation, index: &Index) -> Option<&'a str> {
    let mut keys = index.columns[..index.key_column_count].iter();
    let nullable = keys.find_map(|key| {
        let column = &table.desc.attrs[key.attnum as usize - 1];
        (!table.is_never_null(key.attnum)).then_some(column)
    })?;
    Some(&nullable.name)
}
