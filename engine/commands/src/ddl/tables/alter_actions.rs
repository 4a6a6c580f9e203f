//! Properties of ALTER TABLE subcommands: their names in messages, the relation kinds that they apply to, their
//! execution order and their lock modes (PostgreSQL's `ATPrepCmd` and `AlterTableGetLockLevel`).

use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::{AlterTableCommand as C, TableConstraintKind, TriggerState};
use redoubt_statement::object_names::unsupported_relkind_detail;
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
    if kinds.is_empty() || kinds.contains(relation.kind) {
        return match relation.kind {
            'f' => super::foreign_table::check_command_supported(command),
            _ if relation.class.reloftype != 0 => super::typed_table::check_command_allowed(command),
            _ => Ok(()),
        };
    }
    match (command, relation.kind) {
        (C::AttachPartition { .. } | C::DetachPartition { .. }, 'r')
            if !Behavior::PartitionActionsCheckKind.is_enabled() =>
        {
            return Err(PgError::new(
                code::INVALID_OBJECT_DEFINITION,
                format!("table \"{}\" is not partitioned", relation.name),
            ));
        }
        (C::SetAccessMethod(_), 'p') => {
            return Err(PgError::new(
                code::WRONG_OBJECT_TYPE,
                "cannot change access method of a partitioned table",
            ));
        }
        (C::Inherit(_), 'p') => {
            return Err(PgError::new(
                code::WRONG_OBJECT_TYPE,
                "cannot change inheritance of partitioned table",
            ));
        }
        _ => {}
    }
    let message = format!("ALTER action {name} cannot be performed on relation \"{}\"", relation.name);
    Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(unsupported_relkind_detail(relation.kind)))
}

/// Returns a subcommand's name for messages, and the relation kinds that it applies to. An empty list means all kinds.
pub(crate) fn subcommand_name_and_relkinds(command: &C) -> (&'static str, &'static str) {
    match command {
        C::AddColumn { .. } => ("ADD COLUMN", "rpfc"),
        C::DropColumn { .. } => ("DROP COLUMN", "rpfc"),
        C::AlterType { .. } => ("ALTER COLUMN ... SET DATA TYPE", "rpfc"),
        C::SetDefault { .. } => ("ALTER COLUMN ... SET DEFAULT", "rpvf"),
        C::DropDefault { .. } => ("ALTER COLUMN ... DROP DEFAULT", "rpvf"),
        C::SetNotNull { .. } => ("ALTER COLUMN ... SET NOT NULL", "rpf"),
        C::DropNotNull { .. } => ("ALTER COLUMN ... DROP NOT NULL", "rpf"),
        C::SetExpression { .. } => ("ALTER COLUMN ... SET EXPRESSION", "rpf"),
        C::DropExpression { .. } => ("ALTER COLUMN ... DROP EXPRESSION", "rpf"),
        C::SetStatistics { .. } => ("ALTER COLUMN ... SET STATISTICS", "rpmiIf"),
        C::SetStorage { .. } => ("ALTER COLUMN ... SET STORAGE", "rpmf"),
        C::SetCompression { .. } => ("ALTER COLUMN ... SET COMPRESSION", "rpm"),
        C::SetColumnOptions { .. } => ("ALTER COLUMN ... SET", "rpmf"),
        C::ResetColumnOptions { .. } => ("ALTER COLUMN ... RESET", "rpmf"),
        C::AddIdentity { .. } => ("ALTER COLUMN ... ADD IDENTITY", "rpvf"),
        C::SetIdentity { .. } => ("ALTER COLUMN ... SET", "rpvf"),
        C::DropIdentity { .. } => ("ALTER COLUMN ... DROP IDENTITY", "rpvf"),
        C::AddConstraint(_) => ("ADD CONSTRAINT", "rpf"),
        C::AlterConstraint { .. } => ("ALTER CONSTRAINT", "rp"),
        C::ValidateConstraint { .. } => ("VALIDATE CONSTRAINT", "rpf"),
        C::DropConstraint { .. } => ("DROP CONSTRAINT", "rpf"),
        C::OwnerTo(_) => ("OWNER TO", ""),
        C::ClusterOn { .. } => ("CLUSTER ON", "rpm"),
        C::SetWithoutCluster => ("SET WITHOUT CLUSTER", "rpm"),
        C::SetLogged => ("SET LOGGED", Behavior::NoUnloggedPartitionedTables.select_if_enabled("rS", "rpS")),
        C::SetUnlogged => {
            ("SET UNLOGGED", Behavior::NoUnloggedPartitionedTables.select_if_enabled("rS", "rpS"))
        }
        C::SetWithoutOids => ("SET WITHOUT OIDS", "rpf"),
        C::SetAccessMethod(_) => {
            ("SET ACCESS METHOD", Behavior::ExtendedPartitioning.select_if_enabled("rpm", "rm"))
        }
        C::SetTablespace(_) => ("SET TABLESPACE", "rpmiI"),
        C::SetOptions(_) => ("SET", "rpvmiI"),
        C::ResetOptions(_) => ("RESET", "rpvmiI"),
        C::Inherit(_) => ("INHERIT", "rf"),
        C::NoInherit(_) => ("NO INHERIT", "rf"),
        C::OfType(_) => ("OF", "rp"),
        C::ForeignOptions { column: None, .. } => ("OPTIONS", "f"),
        C::ForeignOptions { .. } => ("ALTER COLUMN ... OPTIONS", "f"),
        C::NotOf => ("NOT OF", "rp"),
        C::ReplicaIdentity(_) => ("REPLICA IDENTITY", "rpm"),
        C::SetTriggerState { state, .. } => (
            match state {
                TriggerState::Enabled => "ENABLE TRIGGER",
                TriggerState::Disabled => "DISABLE TRIGGER",
                TriggerState::Always => "ENABLE ALWAYS TRIGGER",
                TriggerState::Replica => "ENABLE REPLICA TRIGGER",
            },
            "rpf",
        ),
        C::SetRuleState { state, .. } => (
            match state {
                TriggerState::Enabled => "ENABLE RULE",
                TriggerState::Disabled => "DISABLE RULE",
                TriggerState::Always => "ENABLE ALWAYS RULE",
                TriggerState::Replica => "ENABLE REPLICA RULE",
            },
            "rp",
        ),
        C::RowSecurity { enable: true } => ("ENABLE ROW SECURITY", "rp"),
        C::RowSecurity { enable: false } => ("DISABLE ROW SECURITY", "rp"),
        C::ForceRowSecurity { force: true } => ("FORCE ROW SECURITY", "rp"),
        C::ForceRowSecurity { force: false } => ("NO FORCE ROW SECURITY", "rp"),
        C::AttachPartition { .. } => ("ATTACH PARTITION", "pI"),
        C::DetachPartition { finalize: true, .. } => ("DETACH PARTITION ... FINALIZE", "p"),
        C::DetachPartition { .. } => ("DETACH PARTITION", "p"),
    }
}
