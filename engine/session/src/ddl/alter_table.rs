//! ALTER TABLE, and what ALTER INDEX, VIEW, SEQUENCE and MATERIALIZED VIEW share with it.

use super::alter_actions::{check_kind, described, lock_of, pass_of};
use crate::access::Access;
use crate::session::Session;
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{AlterTable, AlterTableCommand, ObjectType};
use redoubt_txn::LockMode;

impl Session {
    /// Carries out the actions of ALTER TABLE on a relation.
    pub(crate) fn alter_table(&self, alter: &AlterTable) -> PgResult<()> {
        if alter.object == ObjectType::ForeignTable {
            return Err(PgError::unsupported(format!("ALTER {}", alter.object.tag_words())));
        }
        // Who detaches at leisure waits for nobody's statement, so the refusal must not either.
        let at_leisure = |command: &AlterTableCommand| match command {
            AlterTableCommand::DetachPartition { concurrently, finalize, .. } => *concurrently || *finalize,
            _ => false,
        };
        if alter.commands.iter().any(at_leisure) {
            return Err(PgError::unsupported("ALTER TABLE ... DETACH PARTITION ... CONCURRENTLY"));
        }
        self.ensure_transaction()?;
        let mode = alter.commands.iter().map(lock_of).max().unwrap_or(LockMode::AccessExclusive);
        let found = self.relation_to_alter(&alter.relation.name, alter.object, mode, alter.if_exists)?;
        let Some(relation) = found else { return Ok(()) };
        if alter.object == ObjectType::Index && !matches!(relation.kind, 'i' | 'I') {
            let message = format!("\"{}\" is not an index", relation.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
        self.check_not_in_use(&relation, "ALTER TABLE")?;
        alter.commands.iter().try_for_each(|command| check_kind(command, &relation))?;
        // A stored value has the attributes that its type had when it was written.
        if relation.kind == 'c' {
            super::row_type::check_rows_stored_nowhere_else(&Access::current(self)?, &relation)?;
        }
        let mut commands: Vec<&AlterTableCommand> = alter.commands.iter().collect();
        commands.sort_by_key(|command| pass_of(command));
        for command in commands {
            self.alter_one(&relation, command, !alter.relation.inherit)?;
        }
        Ok(())
    }

    /// `only` spares the tables that inherit from this one, where that is possible.
    fn alter_one(&self, relation: &Relation, command: &AlterTableCommand, only: bool) -> PgResult<()> {
        use AlterTableCommand as C;
        let oid = relation.oid;
        match command {
            C::AddConstraint(constraint) => self.add_constraint_to_tree(oid, constraint, only),
            C::AddColumn { if_not_exists, column } => {
                self.add_column_to_tree(oid, column, *if_not_exists, only)
            }
            C::DropColumn { if_exists, name, behavior } => {
                self.drop_column(oid, name, *if_exists, *behavior, only)
            }
            C::DropConstraint { name, if_exists, behavior } => {
                self.drop_constraint(oid, name, *if_exists, *behavior, only)
            }
            C::AlterConstraint { name, attributes } => self.alter_constraint(oid, name, attributes),
            C::ValidateConstraint { name } => self.validate_in_tree(oid, name, only),
            C::AttachPartition { partition, bound: Some(bound) } => {
                self.attach_partition(relation, partition, bound)
            }
            C::AttachPartition { partition, bound: None } if relation.kind == 'I' => {
                self.attach_named_index(relation, partition)
            }
            C::DetachPartition { partition, concurrently: false, finalize: false } => {
                self.detach_partition(relation, partition)
            }
            C::Inherit(parent) => self.add_parent(relation, parent),
            C::NoInherit(parent) => self.remove_parent(relation, parent),
            C::SetDefault { name, expr } => {
                self.in_tree(oid, only, |oid| self.set_column_default(oid, name, Some(expr)))
            }
            C::DropDefault { name } => {
                self.in_tree(oid, only, |oid| self.set_column_default(oid, name, None))
            }
            C::SetNotNull { name } => {
                self.in_tree(oid, only, |oid| self.set_column_not_null(oid, name, true))
            }
            C::DropNotNull { name } => {
                self.in_tree(oid, only, |oid| self.set_column_not_null(oid, name, false))
            }
            C::DropExpression { name, if_exists } => {
                self.in_tree(oid, only, |oid| self.drop_expression(oid, name, *if_exists))
            }
            C::SetStatistics { name, number, target } => self
                .in_tree(oid, only, |oid| self.set_statistics_target(oid, name.as_ref(), *number, *target)),
            C::AddIdentity { name, always, options } => self.add_identity(oid, name, *always, options),
            C::SetIdentity { name, always, options } => self.set_identity(oid, name, *always, options),
            C::DropIdentity { name, if_exists } => self.drop_identity(oid, name, *if_exists),
            C::AlterType { name, type_name, collation, using } => {
                self.alter_type_in_tree(oid, name, type_name, collation.as_ref(), using.as_ref(), only)
            }
            C::OwnerTo(role) => self.change_owner(oid, role),
            C::SetColumnOptions { name, options } => self.set_column_options(oid, name, options, false),
            C::ResetColumnOptions { name, options } => self.set_column_options(oid, name, options, true),
            C::SetOptions(options) => self.set_relation_options(oid, options, false),
            C::ResetOptions(options) => self.set_relation_options(oid, options, true),
            // There are no OIDs in rows to be without.
            C::SetWithoutOids => Ok(()),
            C::SetTablespace(name) => super::check_tablespace(Some(name)),
            C::SetAccessMethod(name) if name.as_str() == "heap" => Ok(()),
            C::Trigger { name, state } => self.enable_triggers(&*self.current(oid)?, name, *state, only),
            C::ReplicaIdentity(identity) => self.set_replica_identity(oid, identity),
            C::ClusterOn { index } => self.set_clustered(oid, Some(index)),
            C::SetWithoutCluster => self.set_clustered(oid, None),
            C::SetLogged => self.set_persistence(oid, 'p'),
            C::SetUnlogged => self.set_persistence(oid, 'u'),
            other => Err(PgError::unsupported(format!("ALTER TABLE ... {}", described(other).0))),
        }
    }

    /// Does something to a table and, unless it is for `only` this one, to all that inherit from it.
    fn in_tree(&self, table: Oid, only: bool, change: impl Fn(Oid) -> PgResult<()>) -> PgResult<()> {
        self.locked_tree(table, only)?.iter().try_for_each(|(oid, _)| change(*oid))
    }

    /// A relation as it is now.
    pub(super) fn current(&self, relation: Oid) -> PgResult<std::sync::Arc<Relation>> {
        Access::current(self)?.relation(relation)
    }
}
