//! The classes of statements that `pgaudit.log` lists.

use redoubt_functions::parse_bool;
use redoubt_sql::tree::{DefElem, Statement, StatementKind, UtilityStatement};
use redoubt_version::Behavior;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum AuditClass {
    Ddl,
    Function,
    Misc,
    MiscSet,
    Read,
    Role,
    Write,
}

impl AuditClass {
    pub(super) fn name(self) -> &'static str {
        match self {
            AuditClass::Ddl => "DDL",
            AuditClass::Function => "FUNCTION",
            AuditClass::Misc | AuditClass::MiscSet => "MISC",
            AuditClass::Read => "READ",
            AuditClass::Role => "ROLE",
            AuditClass::Write => "WRITE",
        }
    }

    /// Whether a `pgaudit.log` value includes this class, or `None` if the value is invalid. Later entries override
    /// earlier ones.
    pub(super) fn is_included_in(self, list: &str) -> Option<bool> {
        const CLASS_NAMES: [&str; 9] =
            ["all", "ddl", "function", "misc", "misc_set", "none", "read", "role", "write"];
        let mut is_included = false;
        for item in list.trim().split_terminator(',').map(|item| item.trim().trim_matches('"')) {
            let is = |word: &str| item.strip_prefix('-').unwrap_or(item).eq_ignore_ascii_case(word);
            if is("all") || is(self.name()) || is("misc_set") && self == AuditClass::MiscSet {
                is_included = !item.starts_with('-');
            } else if !CLASS_NAMES.into_iter().any(is) {
                return None;
            }
        }
        Some(is_included)
    }

    pub(super) fn for_utility(utility: &UtilityStatement) -> AuditClass {
        use UtilityStatement as U;
        match utility {
            U::Copy(copy) if !copy.is_from => AuditClass::Read,
            U::Copy(_) | U::Truncate { .. } => AuditClass::Write,
            U::DeclareCursor(_) => AuditClass::Read,
            U::Prepare { statement, .. } => AuditClass::for_statement(statement),
            U::Explain(explain) if explain.options.iter().any(is_analyze_option) => {
                match AuditClass::for_statement(&explain.statement) {
                    AuditClass::Read => AuditClass::Misc,
                    other => other,
                }
            }
            U::Reindex { .. } => {
                Behavior::RevisedAuditEntries.select_if_enabled(AuditClass::Ddl, AuditClass::Misc)
            }
            U::Do { .. } => AuditClass::Function,
            U::Set(_) => AuditClass::MiscSet,
            U::Grant(_) | U::GrantRole(_) | U::AlterDefaultPrivileges(_) => AuditClass::Role,
            U::Call(_)
            | U::Checkpoint
            | U::ClosePortal { .. }
            | U::Deallocate { .. }
            | U::Discard(_)
            | U::Execute(_)
            | U::Explain(_)
            | U::Fetch(_)
            | U::Listen { .. }
            | U::Load { .. }
            | U::Lock { .. }
            | U::Notify { .. }
            | U::SetConstraints { .. }
            | U::Show { .. }
            | U::Transaction(_)
            | U::Unlisten { .. }
            | U::Vacuum(_)
            | U::WaitForLsn { .. } => AuditClass::Misc,
            _ if utility.command_tag().ends_with(" ROLE") => AuditClass::Role,
            _ => AuditClass::Ddl,
        }
    }

    fn for_statement(statement: &Statement) -> AuditClass {
        match &statement.kind {
            StatementKind::Utility(utility) => AuditClass::for_utility(utility),
            StatementKind::Query(_) => AuditClass::Read,
            _ => AuditClass::Write,
        }
    }
}

/// Whether `list` is a valid value for `pgaudit.log`.
pub(crate) fn is_valid_class_list(list: &str) -> bool {
    AuditClass::Read.is_included_in(list).is_some()
}

fn is_analyze_option(option: &DefElem) -> bool {
    option.name.as_str() == "analyze"
        && option.value_text().is_none_or(|text| parse_bool(&text) == Some(true))
}
