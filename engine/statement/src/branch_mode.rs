//! The safe mode of a process that serves a branch or a moment of the past (`docs/branch-access.md`).
//!
//! Such a process runs as its parent's operating system user, so it must not reach files or other servers. The mode is
//! not a setting, because no statement may change it.

use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_error::{PgError, PgResult, code};
use std::sync::OnceLock;

/// The startup parameter, and its value, with which a query of the past logs in at a moment's private socket.
pub const INTERNAL_LOGIN_PARAMETER: (&str, &str) = ("redoubt_private_login", "internal");
/// The startup parameter with which such a login names its database by OID.
pub const DATABASE_OID_PARAMETER: &str = "redoubt_database_oid";

/// What a process that is not an ordinary server serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BranchMode {
    /// A writable branch.
    Branch {
        /// The branch's name.
        name: String,
        /// Whether a superuser of the parent has allowed foreign servers, `dblink` and `aws_s3`.
        has_outside_access: bool,
    },
    /// A read-only moment of the past.
    Moment,
}

static MODE: OnceLock<BranchMode> = OnceLock::new();

impl BranchMode {
    /// Puts this process into the mode for good. Must be called once, before the process has an instance.
    pub fn enter(self) {
        assert!(MODE.set(self).is_ok(), "a process serves one branch");
    }

    /// Returns the mode of this process, or `None` in an ordinary server.
    pub fn current() -> Option<&'static BranchMode> {
        MODE.get()
    }

    /// Whether this process serves a moment of the past.
    pub fn is_moment() -> bool {
        Self::current() == Some(&Self::Moment)
    }

    /// Returns the branch's name, if this process serves a writable branch.
    pub fn branch_name() -> Option<&'static str> {
        match Self::current()? {
            Self::Branch { name, .. } => Some(name),
            Self::Moment => None,
        }
    }

    /// Refuses something that only an ordinary server may do.
    ///
    /// # Errors
    /// `42501` on a branch or a moment. `action` completes "cannot ...".
    pub fn forbid(action: &str) -> PgResult<()> {
        let place = match Self::current() {
            None => return Ok(()),
            Some(Self::Branch { .. }) => "on a branch",
            Some(Self::Moment) => "in the past",
        };
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("cannot {action} {place}")))
    }

    /// Checks that a statement may read or write a file that it names.
    ///
    /// # Errors
    /// `42501` on a branch or a moment.
    pub fn check_file_access() -> PgResult<()> {
        Self::forbid("access the server's files")
    }

    /// Checks that a statement may connect to another server or to an object store.
    ///
    /// # Errors
    /// `42501` on a moment, and on a branch that has not been allowed to.
    pub fn check_outside_access() -> PgResult<()> {
        let refusal = || Self::forbid("connect to other servers");
        match Self::current() {
            Some(Self::Branch { has_outside_access: true, .. }) => Ok(()),
            Some(Self::Branch { name, .. }) => refusal().map_err(|error| {
                error.hint(format!(
                    "A superuser of the parent can allow it with redoubt_set_branch_outside_access('{name}', true)."
                ))
            }),
            _ => refusal(),
        }
    }
}

impl Transaction<'_> {
    /// Whether this is a moment's session that serves a query of the past, and not a client.
    pub fn is_internal_login(self) -> bool {
        BranchMode::is_moment()
            && self.settings.bool(Parameter::InHotStandby)
            && self.settings.text(Parameter::AsOf).is_empty()
    }
}
