//! Constraints and indexes that must be made again because a column under them changes its type, or that another
//! table is to have too: kept as the statements that make them (PostgreSQL's `ATPostAlterTypeCleanup`).

use super::add_constraint::add_constraint;
use super::create_index::make_index;
use super::replica_identity::set_replica_identity;
use redoubt_catalog::ddl::{Behavior, Ddl, ObjectAddress, class};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::{PgConstraint, PgDescription};
use redoubt_catalog::{Index, index_oids};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{
    AlterTableCommand, CreateIndex, DefElem, DefValue, Ident, ObjectName, ReplicaIdentity, StatementKind,
    TableConstraint, TableConstraintKind, UtilityStatement,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{definition_of_constraint, definition_of_index};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// What is to be made again.
#[derive(Default)]
pub(super) struct Recreated {
    constraints: Vec<(PgConstraint, TableConstraint, Option<Arc<str>>)>,
    indexes: Vec<(CreateIndex, Option<Arc<str>>)>,
    /// The table of which one of the indexes is the replica identity, and the index's name.
    replica_identity: Option<(Oid, Ident)>,
    addresses: Vec<ObjectAddress>,
}

impl Recreated {
    /// Whether indexes are among them, those of keys included.
    pub(super) fn has_indexes(&self) -> bool {
        !self.indexes.is_empty() || self.constraints.iter().any(|(row, ..)| row.conindid != 0)
    }

    /// Takes a constraint.
    pub(super) fn add_constraint(&mut self, scope: &StatementScope<'_>, oid: Oid) -> PgResult<()> {
        let address = ObjectAddress::new(class::CONSTRAINT, oid);
        if self.addresses.contains(&address) {
            return Ok(());
        }
        let row = scope.catalog().constraint_by_oid(oid)?;
        let row =
            row.ok_or_else(|| PgError::internal(format!("cache lookup failed for constraint {oid}")))?;
        // The parts of a foreign key go and come with it.
        if row.contype == 'f' && row.conparentid != 0 {
            return self.add_constraint(scope, row.conparentid);
        }
        let constraint = parsed_constraint(scope, &row)?;
        if matches!(row.contype, 'p' | 'u')
            && let Some(index) = scope.catalog().index_by_oid(row.conindid)?
        {
            self.note_identity(&index);
        }
        self.constraints.push(((*row).clone(), constraint, comment_on(scope, address)?));
        self.addresses.push(address);
        Ok(())
    }

    /// Takes an index that is no constraint's.
    pub(super) fn add_index(&mut self, scope: &StatementScope<'_>, index: &Index) -> PgResult<()> {
        let address = ObjectAddress::relation(index.oid);
        if self.addresses.contains(&address) {
            return Ok(());
        }
        self.note_identity(index);
        self.indexes.push((parsed_index(scope, index)?, comment_on(scope, address)?));
        self.addresses.push(address);
        Ok(())
    }

    fn note_identity(&mut self, index: &Index) {
        if index.row.indisreplident {
            self.replica_identity = Some((index.table, Ident { name: index.name.clone(), pos: 0 }));
        }
    }

    /// Drops them all.
    pub(super) fn drop_all(&self, tx: Transaction<'_>) -> PgResult<()> {
        let scope = StatementScope::current(tx)?;
        for (row, ..) in &self.constraints {
            tx.lock_relation(&scope, row.conrelid, LockMode::AccessExclusive)?;
        }
        Ddl::new(scope.store(), &scope.path).drop_objects(&self.addresses, Behavior::Restrict)?;
        Ok(())
    }

    /// Makes them all again: keys first, then what needs them.
    pub(super) fn make_all(mut self, tx: Transaction<'_>) -> PgResult<()> {
        self.constraints.sort_by_key(|(row, ..)| match row.contype {
            'p' | 'u' => 0,
            'f' => 2,
            _ => 1,
        });
        for (row, constraint, comment) in &self.constraints {
            add_constraint(tx, row.conrelid, constraint, false)?;
            let scope = StatementScope::current(tx)?;
            let ddl = Ddl::new(scope.store(), &scope.path);
            if let Some(made) = ddl.find_constraint(row.conrelid, 0, &row.conname)?
                && (made.conislocal, made.coninhcount) != (row.conislocal, row.coninhcount)
            {
                ddl.change_constraint(made.oid, |made| {
                    (made.conislocal, made.coninhcount) = (row.conislocal, row.coninhcount);
                })?;
            }
            if let (Some(text), Some(made)) = (comment, ddl.find_constraint(row.conrelid, 0, &row.conname)?) {
                ddl.set_comment(ObjectAddress::new(class::CONSTRAINT, made.oid), Some(text))?;
            }
        }
        for (create, comment) in &self.indexes {
            let made = make_index(tx, create)?;
            if let (Some(text), Some(oid)) = (comment, made) {
                let scope = StatementScope::current(tx)?;
                let ddl = Ddl::new(scope.store(), &scope.path);
                ddl.set_comment(ObjectAddress::relation(oid), Some(text))?;
            }
        }
        if let Some((table, index)) = self.replica_identity {
            set_replica_identity(tx, table, &ReplicaIdentity::Index(index))?;
        }
        Ok(())
    }
}

/// A constraint as ADD CONSTRAINT would say it, under its own name.
pub(super) fn parsed_constraint(scope: &StatementScope<'_>, row: &PgConstraint) -> PgResult<TableConstraint> {
    let text = definition_of_constraint(scope, row)?;
    let name = quote_identifier(&row.conname);
    let statement = parsed(&format!("ALTER TABLE t ADD CONSTRAINT {name} {text}"))?;
    let UtilityStatement::AlterTable(alter) = statement else { return Err(unreadable(&text)) };
    let Some(AlterTableCommand::AddConstraint(mut constraint)) = alter.commands.into_iter().next() else {
        return Err(unreadable(&text));
    };
    if let TableConstraintKind::Unique { index, .. } | TableConstraintKind::PrimaryKey { index, .. } =
        &mut constraint.kind
        && let Some(found) = scope.catalog().index_by_oid(row.conindid)?
    {
        index.tablespace = super::tablespace::clause_of(scope, found.oid)?;
        index.options = found.options.iter().map(|option| option_of(option)).collect();
    }
    Ok(constraint)
}

/// An index as CREATE INDEX would say it, under its own name.
pub(super) fn parsed_index(scope: &StatementScope<'_>, index: &Index) -> PgResult<CreateIndex> {
    let text = definition_of_index(scope, index)?;
    match parsed(&text)? {
        UtilityStatement::CreateIndex(create) => {
            Ok(CreateIndex { tablespace: super::tablespace::clause_of(scope, index.oid)?, ..create })
        }
        _ => Err(unreadable(&text)),
    }
}

fn parsed(text: &str) -> PgResult<UtilityStatement> {
    let statement = redoubt_sql::parse(text)?.pop().ok_or_else(|| unreadable(text))?;
    match statement.kind {
        StatementKind::Utility(utility) => Ok(*utility),
        _ => Err(unreadable(text)),
    }
}

fn unreadable(text: &str) -> PgError {
    PgError::internal(format!("a definition cannot be read back: {text}"))
}

/// `name=value` as an option of a statement.
fn option_of(text: &str) -> DefElem {
    let (name, value) = text.split_once('=').unwrap_or((text, "true"));
    let name = Ident { name: name.into(), pos: 0 };
    DefElem { namespace: None, name, value: Some(DefValue::String(value.into())), pos: 0 }
}

/// A name that no text has, of a relation that is there.
pub(super) fn name_of(schema: &str, relation: &str) -> ObjectName {
    let part = |name: &str| Ident { name: name.into(), pos: 0 };
    ObjectName { parts: vec![part(schema), part(relation)] }
}

/// The comment on an object.
pub fn comment_on(scope: &StatementScope<'_>, object: ObjectAddress) -> PgResult<Option<Arc<str>>> {
    let key = [Datum::Oid(object.object), Datum::Oid(object.class), Datum::Int4(object.sub)];
    let rows = scope.catalog().probe::<PgDescription>(index_oids::DESCRIPTION_OBJECT, &key)?;
    Ok(rows.into_iter().next().map(|row| row.description))
}
