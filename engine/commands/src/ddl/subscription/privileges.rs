//! Permission checks for subscriptions. Non-superusers need a password, because otherwise the publisher would
//! authenticate them as the account that this server runs as.

use crate::ddl::databases::schema::check_may_create_in_database;
use crate::remote::ConnectionInfo;
use redoubt_catalog::rows::PgSubscription;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

const PG_CREATE_SUBSCRIPTION: Oid = 6304;

pub(super) fn check_may_create(scope: &StatementScope<'_>) -> PgResult<()> {
    if scope.tx.is_rds_administrator()? || !Behavior::UnprivilegedSubscriptions.is_enabled() {
        return super::check_administrator(scope.tx, "create subscriptions");
    }
    if !scope.catalog().has_privileges_of(scope.session_info().user_oid(), PG_CREATE_SUBSCRIPTION)? {
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "permission denied to create subscription")
            .detail(
                "Only roles with privileges of the \"pg_create_subscription\" role may create subscriptions.",
            ));
    }
    check_may_create_in_database(scope)
}

pub(super) fn check_may_modify_subscription(tx: Transaction<'_>, row: &PgSubscription) -> PgResult<()> {
    if row.subpasswordrequired || tx.session_info.is_superuser() {
        return Ok(());
    }
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "password_required=false is superuser-only").hint(
        "Subscriptions with the password_required option set to false may only be created or modified by the superuser.",
    ))
}

/// Checks the privileges needed for RENAME TO and OWNER TO.
pub(in crate::ddl) fn check_may_set_expression(scope: &StatementScope<'_>, oid: Oid) -> PgResult<()> {
    if !Behavior::UnprivilegedSubscriptions.is_enabled() {
        return Ok(());
    }
    check_may_modify_subscription(scope.tx, &scope.catalog().row_by_oid(oid)?)?;
    check_may_create_in_database(scope)
}

pub(super) fn needs_password(row: &PgSubscription, owner_is_superuser: bool) -> bool {
    row.subpasswordrequired && !owner_is_superuser
}

/// Parses the connection string and checks that the subscription's owner may use it.
pub(super) fn connection_info(row: &PgSubscription, owner_is_superuser: bool) -> PgResult<ConnectionInfo> {
    let info = ConnectionInfo::parse(&row.subconninfo)?;
    if needs_password(row, owner_is_superuser) && info.get("password").is_none() {
        return Err(password_required_error()
            .detail("Non-superusers must provide a password in the connection string."));
    }
    Ok(info)
}

pub(super) fn password_required_error() -> PgError {
    PgError::new(code::S_R_E_PROHIBITED_SQL_STATEMENT_ATTEMPTED, "password is required")
}
