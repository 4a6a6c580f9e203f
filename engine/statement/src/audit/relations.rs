//! Derives a plan's audit entries from the relation privileges that it requires.

use super::{AuditClass, AuditEntry};
use crate::past::past_table_of;
use crate::scope::{PG_CATALOG, StatementScope};
use crate::settings::Parameter;
use redoubt_analyze::query::{CommandType, PastTable};
use redoubt_catalog::acl::{Acl, Privileges};
use redoubt_catalog::names::quote_qualified;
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
    let logs_catalogs = settings.bool(Parameter::PgauditLogCatalog);
    let (mut entries, mut has_relation) = (Vec::new(), false);
    for used in plan.permissions.iter().filter(|used| used.perms.0 != 0) {
        has_relation = true;
        let (past, relation) = (past_table_of(plan, used), catalog.relation_by_oid(used.relid)?);
        let (kind, object_name) = match (&relation, past) {
            (Some(table), _) if table.namespace == PG_CATALOG && !logs_catalogs => continue,
            (Some(table), _) => (table.kind, catalog.quote_in_schema(Some(table.namespace), &table.name)?),
            (None, Some(dropped)) => (RelKind::Table, quote_qualified(Some(&dropped.schema), &dropped.name)),
            (None, None) => continue,
        };
        if entries.is_empty() && !by_relation {
            entries.push(entry_for_command(plan.command));
        }
        let is_watched = relation.is_some_and(|relation| match past {
            None => is_granted_to_audit_role(&relation, used, &is_auditor),
            Some(past) => {
                is_granted_to_audit_role(&relation, &with_attribute_numbers(used, past), &is_auditor)
            }
        });
        if is_watched || by_relation {
            let entry = AuditEntry {
                object_type: object_type(kind).into(),
                object_name,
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

/// Replaces the positions of a past table's columns with their attribute numbers.
fn with_attribute_numbers(used: &RequiredPrivileges, past: &PastTable) -> RequiredPrivileges {
    let read = used.selected_columns.iter().flat_map(|position| past.columns_read_by(*position));
    RequiredPrivileges { selected_columns: read.map(|column| column.attnum).collect(), ..used.clone() }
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
