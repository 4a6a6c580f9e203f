//! Properties of ALTER TABLE subcommands: their names in messages, the relation kinds that they apply to, their
//! execution order and their lock modes (PostgreSQL's `ATPrepCmd` and `AlterTableGetLockLevel`).

use redoubt_catalog::RelKind::{
    CompositeType, ForeignTable, Index, MatView, PartitionedIndex, PartitionedTable, Sequence, Table, View,
};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::{AlterTableCommand as C, TableConstraintKind, TriggerState};
use redoubt_txn::LockMode;
use redoubt_version::Behavior;

/// The order in which a statement's subcommands are executed, regardless of the order in which they are written
/// (PostgreSQL's `AlterTablePass`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AlterTablePass {
    Drop,
    AlterType,
    AddColumn,
    SetExpression,
    ColumnAttributes,
    AddKey,
    AddOtherConstraint,
    Miscellaneous,
}

/// Returns the pass in which a subcommand is executed.
pub(crate) fn pass_for_command(command: &C) -> AlterTablePass {
    match command {
        C::DropColumn { .. }
        | C::DropConstraint { .. }
        | C::DropNotNull { .. }
        | C::DropDefault { .. }
        | C::DropIdentity { .. }
        | C::DropExpression { .. } => AlterTablePass::Drop,
        C::AlterType { .. } => AlterTablePass::AlterType,
        C::AddColumn { .. } => AlterTablePass::AddColumn,
        C::SetExpression { .. } => AlterTablePass::SetExpression,
        C::SetNotNull { .. } => AlterTablePass::ColumnAttributes,
        C::AddConstraint(constraint) => match constraint.kind {
            TableConstraintKind::Unique { .. }
            | TableConstraintKind::PrimaryKey { .. }
            | TableConstraintKind::Exclude { .. } => AlterTablePass::AddKey,
            TableConstraintKind::NotNull { .. } => AlterTablePass::ColumnAttributes,
            _ => AlterTablePass::AddOtherConstraint,
        },
        C::SetDefault { .. } | C::AddIdentity { .. } => AlterTablePass::AddOtherConstraint,
        _ => AlterTablePass::Miscellaneous,
    }
}

/// Returns the lock mode that a subcommand needs.
pub(crate) fn required_lock_mode(command: &C) -> LockMode {
    match command {
        C::DetachPartition { concurrently, finalize, .. } if *concurrently || *finalize => {
            LockMode::ShareUpdateExclusive
        }
        C::AddConstraint(constraint) if matches!(constraint.kind, TableConstraintKind::ForeignKey { .. }) => {
            LockMode::ShareRowExclusive
        }
        C::SetTriggerState { .. } => LockMode::ShareRowExclusive,
        C::SetOptions(options) | C::ResetOptions(options)
            if options.iter().any(|option| {
                matches!(option.name.as_str(), "security_barrier" | "security_invoker" | "check_option")
            }) =>
        {
            LockMode::AccessExclusive
        }
        C::AttachPartition { .. }
        | C::SetStatistics { .. }
        | C::SetOptions(_)
        | C::ResetOptions(_)
        | C::ValidateConstraint { .. }
        | C::ClusterOn { .. }
        | C::SetWithoutCluster
        | C::SetColumnOptions { .. }
        | C::ResetColumnOptions { .. } => LockMode::ShareUpdateExclusive,
        _ => LockMode::AccessExclusive,
    }
}

/// Checks that a subcommand applies to the relation's kind.
///
/// # Errors
/// `42809` if it does not.
pub(crate) fn check_relkind(command: &C, relation: &Relation) -> PgResult<()> {
    let (name, kinds) = subcommand_name_and_relkinds(command);
    if kinds.is_empty() || kinds.contains(&relation.kind) {
        return match relation.kind {
            ForeignTable => super::foreign_table::check_command_supported(command),
            _ if relation.class.reloftype != 0 => super::typed_table::check_command_allowed(command),
            _ => Ok(()),
        };
    }
    match (command, relation.kind) {
        (C::AttachPartition { .. } | C::DetachPartition { .. }, Table)
            if !Behavior::PartitionActionsCheckKind.is_enabled() =>
        {
            return Err(PgError::new(
                code::INVALID_OBJECT_DEFINITION,
                format!("table \"{}\" is not partitioned", relation.name),
            ));
        }
        (C::SetAccessMethod(_), PartitionedTable) => {
            return Err(PgError::new(
                code::WRONG_OBJECT_TYPE,
                "cannot change access method of a partitioned table",
            ));
        }
        (C::Inherit(_), PartitionedTable) => {
            return Err(PgError::new(
                code::WRONG_OBJECT_TYPE,
                "cannot change inheritance of partitioned table",
            ));
        }
        _ => {}
    }
    let message = format!("ALTER action {name} cannot be performed on relation \"{}\"", relation.name);
    Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(relation.kind.unsupported_detail()))
}

const LOCAL_TABLES: &[RelKind] = &[Table, PartitionedTable];
const TABLES: &[RelKind] = &[Table, PartitionedTable, ForeignTable];
const TABLES_AND_TYPES: &[RelKind] = &[Table, PartitionedTable, ForeignTable, CompositeType];
const TABLES_AND_VIEWS: &[RelKind] = &[Table, PartitionedTable, View, ForeignTable];
const LOCAL_TABLES_AND_MAT_VIEWS: &[RelKind] = &[Table, PartitionedTable, MatView];
const TABLES_AND_MAT_VIEWS: &[RelKind] = &[Table, PartitionedTable, MatView, ForeignTable];

/// Returns a subcommand's name for messages, and the relation kinds that it applies to. An empty list means all kinds.
pub(crate) fn subcommand_name_and_relkinds(command: &C) -> (&'static str, &'static [RelKind]) {
    match command {
        C::AddColumn { .. } => ("ADD COLUMN", TABLES_AND_TYPES),
        C::DropColumn { .. } => ("DROP COLUMN", TABLES_AND_TYPES),
        C::AlterType { .. } => ("ALTER COLUMN ... SET DATA TYPE", TABLES_AND_TYPES),
        C::SetDefault { .. } => ("ALTER COLUMN ... SET DEFAULT", TABLES_AND_VIEWS),
        C::DropDefault { .. } => ("ALTER COLUMN ... DROP DEFAULT", TABLES_AND_VIEWS),
        C::SetNotNull { .. } => ("ALTER COLUMN ... SET NOT NULL", TABLES),
        C::DropNotNull { .. } => ("ALTER COLUMN ... DROP NOT NULL", TABLES),
        C::SetExpression { .. } => ("ALTER COLUMN ... SET EXPRESSION", TABLES),
        C::DropExpression { .. } => ("ALTER COLUMN ... DROP EXPRESSION", TABLES),
        C::SetStatistics { .. } => (
            "ALTER COLUMN ... SET STATISTICS",
            &[Table, PartitionedTable, MatView, Index, PartitionedIndex, ForeignTable],
        ),
        C::SetStorage { .. } => ("ALTER COLUMN ... SET STORAGE", TABLES_AND_MAT_VIEWS),
        C::SetCompression { .. } => ("ALTER COLUMN ... SET COMPRESSION", LOCAL_TABLES_AND_MAT_VIEWS),
        C::SetColumnOptions { .. } => ("ALTER COLUMN ... SET", TABLES_AND_MAT_VIEWS),
        C::ResetColumnOptions { .. } => ("ALTER COLUMN ... RESET", TABLES_AND_MAT_VIEWS),
        C::AddIdentity { .. } => ("ALTER COLUMN ... ADD IDENTITY", TABLES_AND_VIEWS),
        C::SetIdentity { .. } => ("ALTER COLUMN ... SET", TABLES_AND_VIEWS),
        C::DropIdentity { .. } => ("ALTER COLUMN ... DROP IDENTITY", TABLES_AND_VIEWS),
        C::AddConstraint(_) => ("ADD CONSTRAINT", TABLES),
        C::AlterConstraint { .. } => ("ALTER CONSTRAINT", LOCAL_TABLES),
        C::ValidateConstraint { .. } => ("VALIDATE CONSTRAINT", TABLES),
        C::DropConstraint { .. } => ("DROP CONSTRAINT", TABLES),
        C::OwnerTo(_) => ("OWNER TO", &[]),
        C::ClusterOn { .. } => ("CLUSTER ON", LOCAL_TABLES_AND_MAT_VIEWS),
        C::SetWithoutCluster => ("SET WITHOUT CLUSTER", LOCAL_TABLES_AND_MAT_VIEWS),
        C::SetLogged => ("SET LOGGED", may_be_unlogged()),
        C::SetUnlogged => ("SET UNLOGGED", may_be_unlogged()),
        C::SetWithoutOids => ("SET WITHOUT OIDS", TABLES),
        C::SetAccessMethod(_) => (
            "SET ACCESS METHOD",
            Behavior::ExtendedPartitioning.select_if_enabled(LOCAL_TABLES_AND_MAT_VIEWS, &[Table, MatView]),
        ),
        C::SetTablespace(_) => {
            ("SET TABLESPACE", &[Table, PartitionedTable, MatView, Index, PartitionedIndex])
        }
        C::SetOptions(_) => ("SET", &[Table, PartitionedTable, View, MatView, Index, PartitionedIndex]),
        C::ResetOptions(_) => ("RESET", &[Table, PartitionedTable, View, MatView, Index, PartitionedIndex]),
        C::Inherit(_) => ("INHERIT", &[Table, ForeignTable]),
        C::NoInherit(_) => ("NO INHERIT", &[Table, ForeignTable]),
        C::OfType(_) => ("OF", LOCAL_TABLES),
        C::ForeignOptions { column: None, .. } => ("OPTIONS", &[ForeignTable]),
        C::ForeignOptions { .. } => ("ALTER COLUMN ... OPTIONS", &[ForeignTable]),
        C::NotOf => ("NOT OF", LOCAL_TABLES),
        C::ReplicaIdentity(_) => ("REPLICA IDENTITY", LOCAL_TABLES_AND_MAT_VIEWS),
        C::SetTriggerState { state, .. } => (
            match state {
                TriggerState::Enabled => "ENABLE TRIGGER",
                TriggerState::Disabled => "DISABLE TRIGGER",
                TriggerState::Always => "ENABLE ALWAYS TRIGGER",
                TriggerState::Replica => "ENABLE REPLICA TRIGGER",
            },
            TABLES,
        ),
        C::SetRuleState { state, .. } => (
            match state {
                TriggerState::Enabled => "ENABLE RULE",
                TriggerState::Disabled => "DISABLE RULE",
                TriggerState::Always => "ENABLE ALWAYS RULE",
                TriggerState::Replica => "ENABLE REPLICA RULE",
            },
            LOCAL_TABLES,
        ),
        C::RowSecurity { enable: true } => ("ENABLE ROW SECURITY", LOCAL_TABLES),
        C::RowSecurity { enable: false } => ("DISABLE ROW SECURITY", LOCAL_TABLES),
        C::ForceRowSecurity { force: true } => ("FORCE ROW SECURITY", LOCAL_TABLES),
        C::ForceRowSecurity { force: false } => ("NO FORCE ROW SECURITY", LOCAL_TABLES),
        C::AttachPartition { .. } => ("ATTACH PARTITION", &[PartitionedTable, PartitionedIndex]),
        C::DetachPartition { finalize: true, .. } => ("DETACH PARTITION ... FINALIZE", &[PartitionedTable]),
        C::DetachPartition { .. } => ("DETACH PARTITION", &[PartitionedTable]),
    }
}

fn may_be_unlogged() -> &'static [RelKind] {
    Behavior::NoUnloggedPartitionedTables
        .select_if_enabled(&[Table, Sequence][..], &[Table, PartitionedTable, Sequence])
}
