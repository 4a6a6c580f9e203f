//! Derives a plan's audit entries from the relation privileges that it requires.

use super::{AuditClass, AuditEntry};
use crate::scope::{PG_CATALOG, StatementScope};
use crate::settings::Parameter;
use redoubt_analyze::query::CommandType;
use redoubt_catalog::acl::{Acl, Privileges};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_plan::node::{Plan, RequiredPrivileges};

pub(super) fn plan_audit_entries(scope: &StatementScope<'_>, plan: &Plan) -> PgResult<Vec<AuditEntry>> {
    let (catalog, settings) = (scope.catalog(), scope.tx.settings);
    let auditor = catalog.role_by_name(&settings.text(Parameter::PgauditRole))?;
    let auditors = auditor.map(|role| catalog.role_and_memberships(role.oid, true)).transpose()?;
    let is_auditor = |role| auditors.as_ref().is_some_and(|roles| roles.contains(&role));
    let by_relation = settings.bool(Parameter::PgauditLogRelation);
    let (mut entries, mut has_relation) = (Vec::new(), false);
    for used in plan.permissions.iter().filter(|used| used.perms.0 != 0) {
        // A table of the past may have been dropped.
        let Some(relation) = catalog.relation_by_oid(used.relid)? else { continue };
        has_relation = true;
        if relation.namespace == PG_CATALOG && !settings.bool(Parameter::PgauditLogCatalog) {
            continue;
        }
        if entries.is_empty() && !by_relation {
            entries.push(entry_for_command(plan.command));
        }
        let is_watched = is_granted_to_audit_role(&relation, used, &is_auditor);
        if is_watched || by_relation {
            let entry = AuditEntry {
                object_type: object_type(relation.kind).into(),
                object_name: catalog.quote_in_schema(Some(relation.namespace), &relation.name)?,
                ..entry_for_command(command_for_permission(used))
            };
            entries.extend(is_watched.then(|| AuditEntry { is_object_audit: true, ..entry.clone() }));
            entries.extend(by_relation.then_some(entry));
        }
    }
    entries.extend((!has_relation).then(|| entry_for_command(plan.command)));
    for action in plan.rule_plans() {
        entries.extend(self::plan_audit_entries(scope, action)?);
    }
    Ok(entries)
}

fn entry_for_command(command: CommandType) -> AuditEntry {
    match command {
        CommandType::Select => AuditEntry::new(AuditClass::Read, "SELECT"),
        CommandType::Insert => AuditEntry::new(AuditClass::Write, "INSERT"),
        CommandType::Update => AuditEntry::new(AuditClass::Write, "UPDATE"),
        CommandType::Delete => AuditEntry::new(AuditClass::Write, "DELETE"),
        CommandType::Merge => AuditEntry::new(AuditClass::Write, "MERGE"),
    }
}

fn command_for_permission(used: &RequiredPrivileges) -> CommandType {
    let only_locks = used.modified_columns.is_empty();
    match Privileges(used.perms.0) {
        needed if needed.contains(Privileges::INSERT) => CommandType::Insert,
        needed if needed.contains(Privileges::UPDATE) && !only_locks => CommandType::Update,
        needed if needed.contains(Privileges::DELETE) => CommandType::Delete,
        _ => CommandType::Select,
    }
}

/// Whether the audit role was granted any privilege that the plan uses on this relation. Grants to PUBLIC do not count.
fn is_granted_to_audit_role(
    relation: &Relation,
    used: &RequiredPrivileges,
    is_auditor: &dyn Fn(Oid) -> bool,
) -> bool {
    let needed = Privileges(used.perms.0);
    let grants = |acl: &Option<Acl>, privileges: Privileges| {
        let mut items = acl.iter().flat_map(|acl| acl.0.iter());
        items.any(|item| !item.privileges.intersection(privileges).is_empty() && is_auditor(item.grantee))
    };
    let updated = if needed.contains(Privileges::INSERT) {
        &used.extra_updated_columns
    } else {
        &used.modified_columns
    };
    let by_column = [
        (Privileges::SELECT, &used.selected_columns),
        (Privileges::INSERT, &used.modified_columns),
        (Privileges::UPDATE, updated),
    ];
    grants(&relation.class.relacl, needed)
        || by_column.into_iter().any(|(privilege, columns)| {
            // Column 0 is the whole row.
            let is_used = |attnum| columns.is_empty() || columns.contains(&0) || columns.contains(&attnum);
            let mut live = relation.attributes.iter().filter(|row| !row.attisdropped);
            live.any(|row| grants(&row.attacl, needed.intersection(privilege)) && is_used(row.attnum))
        })
}

fn object_type(relkind: RelKind) -> &'static str {
    match relkind {
        RelKind::Sequence => "SEQUENCE",
        RelKind::ForeignTable => "FOREIGN TABLE",
        RelKind::MatView => "MATERIALIZED VIEW",
        RelKind::ToastTable => "TOAST TABLE",
        RelKind::View => "VIEW",
        _ => "TABLE",
    }
}
