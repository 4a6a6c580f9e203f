//! Carries the options of role memberships through `pg_dumpall` 15, which knows no such options.
//!
//! It does dump the security labels of roles, before any membership. So a member's label has a line for each of its
//! options, such as `INHERIT FALSE IN payroll`, and GRANT takes from there the options that it does not name.

use super::{Ddl, MembershipOption, class};
use crate::index_oids as index;
use crate::rows::PgShseclabel;
use crate::store::scan_rows;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use std::collections::BTreeSet;

/// The provider of these labels.
pub const MEMBERSHIP_LABEL_PROVIDER: &str = "redoubt";

const OPTION_VALUES: [(MembershipOption, bool); 4] = [
    (MembershipOption::Inherit, false),
    (MembershipOption::Inherit, true),
    (MembershipOption::Set, false),
    (MembershipOption::Set, true),
];

impl Ddl<'_> {
    /// Returns the value that the member's label gives an option of its membership in `role`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn labeled_option(&self, role: Oid, member: Oid, option: MembershipOption) -> PgResult<Option<bool>> {
        let lines = self.label_lines(member)?;
        let Some(role) = self.catalog_view().role_by_oid(role)? else { return Ok(None) };
        Ok([false, true].into_iter().find(|value| lines.contains(&label_line(option, *value, &role.rolname))))
    }

    /// Writes an option of a membership into the member's label, or removes it if `value` is `None`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn label_option(
        &self,
        role: Oid,
        member: Oid,
        option: MembershipOption,
        value: Option<bool>,
    ) -> PgResult<()> {
        let Some(role) = self.catalog_view().role_by_oid(role)? else { return Ok(()) };
        let mut lines = self.label_lines(member)?;
        for old in [false, true] {
            lines.remove(&label_line(option, old, &role.rolname));
        }
        lines.extend(value.map(|value| label_line(option, value, &role.rolname)));
        self.store_label(member, &lines)
    }

    /// Replaces a member's label. The options that its memberships already have stay in it.
    ///
    /// # Errors
    /// `22023` if a line is not an option. Also fails if a catalog page cannot be written.
    pub fn set_membership_label(&self, member: Oid, label: &str) -> PgResult<()> {
        let lines = split_lines(label);
        let is_option = |line: &String| {
            OPTION_VALUES.iter().any(|(option, value)| line.starts_with(&label_line(*option, *value, "")))
        };
        if let Some(line) = lines.iter().find(|line| !is_option(line)) {
            let message = format!("\"{line}\" is not a valid security label");
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
        self.store_label(member, &lines)?;
        self.label_stored_options(member)
    }

    /// Writes the options of all the member's memberships into its label.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn label_stored_options(&self, member: Oid) -> PgResult<()> {
        let view = self.catalog_view();
        for membership in view.direct_memberships(member)?.iter() {
            for option in [MembershipOption::Inherit, MembershipOption::Set] {
                if let Some(value) = view.membership_option(membership.roleid, member, option)? {
                    self.label_option(membership.roleid, member, option, Some(value))?;
                }
            }
        }
        Ok(())
    }

    /// Gives a role its new name in all labels, or removes it from them if it has none.
    pub(super) fn rename_role_in_labels(&self, old: &str, new: Option<&str>) -> PgResult<()> {
        for (_, row) in scan_rows::<PgShseclabel>(self.store)? {
            if row.classoid != class::ROLE {
                continue;
            }
            let mut lines = split_lines(&row.label);
            for (option, value) in OPTION_VALUES {
                let renamed = new.map(|new| label_line(option, value, new));
                if let Some(line) = &renamed {
                    lines.remove(line);
                }
                if lines.remove(&label_line(option, value, old)) {
                    lines.extend(renamed);
                }
            }
            self.store_label(row.objoid, &lines)?;
        }
        Ok(())
    }

    pub(super) fn store_label(&self, member: Oid, lines: &BTreeSet<String>) -> PgResult<()> {
        if self.label_lines(member)? == *lines {
            return Ok(());
        }
        self.remove_all::<PgShseclabel>(index::SHSECLABEL_OBJECT, &label_key(member))?;
        if !lines.is_empty() {
            self.insert(&PgShseclabel {
                objoid: member,
                classoid: class::ROLE,
                provider: MEMBERSHIP_LABEL_PROVIDER.into(),
                label: Vec::from_iter(lines.iter().map(String::as_str)).join("\n").into(),
            })?;
        }
        Ok(())
    }

    fn label_lines(&self, member: Oid) -> PgResult<BTreeSet<String>> {
        let found = self.find::<PgShseclabel>(index::SHSECLABEL_OBJECT, &label_key(member))?.pop();
        Ok(found.map(|(_, row)| split_lines(&row.label)).unwrap_or_default())
    }
}

fn label_key(member: Oid) -> [Datum; 3] {
    [Datum::Oid(member), Datum::Oid(class::ROLE), Datum::text(MEMBERSHIP_LABEL_PROVIDER)]
}

fn split_lines(label: &str) -> BTreeSet<String> {
    label.split_terminator('\n').map(String::from).collect()
}

fn label_line(option: MembershipOption, value: bool, role: &str) -> String {
    let option = if option == MembershipOption::Inherit { "INHERIT" } else { "SET" };
    let value = if value { "TRUE" } else { "FALSE" };
    format!("{option} {value} IN {}", role.replace('%', "%25").replace('\n', "%0A"))
}
