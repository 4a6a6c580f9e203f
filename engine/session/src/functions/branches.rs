//! The SQL functions that manage branches (`docs/branch-access.md`). They check the privileges, and the server's branch
//! manager does the work.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
    text_or_null,
};
use crate::branch_access::{PUBLIC, add_interval, branch_manager, find_grantee, may_connect};
use crate::instance::Instance;
use redoubt_buffer::run_blocking;
use redoubt_catalog::{MANAGE_BRANCHES_ROLE, READ_PAST_ROLE};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{BOOL, INT8, PG_LSN, TEXT, TEXT_ARRAY, TIMESTAMPTZ};
use redoubt_functions::{ArrayValue, CallContext, Datum, Oid, Rows, timestamp};
use redoubt_page::Lsn;
use redoubt_statement::branches::{
    BranchInfo, BranchManager, BranchPoint, InitScript, InterruptCheck, NewBranch, ResetTarget,
};
use redoubt_statement::env::StatementEnv;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "redoubt_create_branch"(&Instance): create_branch;
    "redoubt_reset_branch"(&Instance): reset_branch;
    "redoubt_drop_branch"(&Instance): drop_branch;
    "redoubt_grant_branch"(&Instance): |instance, env, _, args| set_role_allowed(instance, env, args, true);
    "redoubt_revoke_branch"(&Instance): |instance, env, _, args| set_role_allowed(instance, env, args, false);
    "redoubt_set_branch_outside_access"(&Instance): set_outside_access;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "redoubt_branches"(&Instance): list_branches;
};

type Env<'a> = StatementEnv<'a>;

fn create_branch(instance: &Instance, env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let [name, time, lsn, restore_point, snapshot, expires, init] = args else {
        return Err(PgError::internal("wrong number of arguments"));
    };
    check_may_manage(env)?;
    let name = optional_text(name)?
        .ok_or_else(|| PgError::new(code::NULL_VALUE_NOT_ALLOWED, "the name of a branch must not be null"))?;
    let point = starting_point(time, lsn, restore_point, snapshot)?;
    if point != BranchPoint::Present {
        check_has_role(env, READ_PAST_ROLE, "pg_read_past", "create a branch of the past")?;
    }
    let expires_at_us = match expires {
        Datum::Null => None,
        interval => Some(add_interval(env, timestamp::now_us(), interval.clone())?),
    };
    let database = &env.session_info.database_name;
    let init = optional_text(init)?.map(|sql| InitScript { sql, database: database.to_string() });
    let owner = env.session_info.user_oid();
    let branch = NewBranch { name, point, expires_at_us, init, owner, allowed_roles: Vec::new() };
    call_manager(instance, env, |manager, check| manager.create(&branch, check)).map(|info| start_lsn(&info))
}

fn starting_point(
    time: &Datum,
    lsn: &Datum,
    restore_point: &Datum,
    snapshot: &Datum,
) -> PgResult<BranchPoint> {
    let mut points = Vec::new();
    if let Datum::TimestampTz(time_us) = time {
        points.push(BranchPoint::Time(*time_us));
    }
    if let Datum::Lsn(lsn) = lsn {
        points.push(BranchPoint::Lsn(Lsn::new(*lsn)));
    }
    points.extend(optional_text(restore_point)?.map(BranchPoint::RestorePoint));
    points.extend(optional_text(snapshot)?.map(BranchPoint::Snapshot));
    if points.len() > 1 {
        let message = "only one of as_of, lsn, restore_point and snapshot may be given";
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    Ok(points.pop().unwrap_or(BranchPoint::Present))
}

fn reset_branch(instance: &Instance, env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    check_may_manage(env)?;
    let name = args[0].as_str()?;
    let target = if args[1].as_bool()? { ResetTarget::Start } else { ResetTarget::Parent };
    call_manager(instance, env, |manager, check| manager.reset(name, target, check))
        .map(|info| start_lsn(&info))
}

fn drop_branch(instance: &Instance, env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    check_may_manage(env)?;
    let name = args[0].as_str()?;
    call_manager(instance, env, |manager, check| manager.drop_branch(name, check)).map(|()| Datum::Void)
}

fn set_role_allowed(instance: &Instance, env: &Env<'_>, args: &[Datum], is_allowed: bool) -> PgResult<Datum> {
    check_may_manage(env)?;
    let name = args[0].as_str()?;
    let role = find_grantee(env.catalog, args[1].as_str()?)?;
    call_manager(instance, env, |manager, _| manager.set_role_allowed(name, role, is_allowed))
        .map(|()| Datum::Void)
}

fn set_outside_access(
    instance: &Instance,
    env: &Env<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    if !env.session_info.is_superuser() {
        return Err(permission_error("change a branch's outside access", "the SUPERUSER attribute"));
    }
    let (name, is_allowed) = (args[0].as_str()?, args[1].as_bool()?);
    call_manager(instance, env, |manager, check| manager.set_outside_access(name, is_allowed, check))
        .map(|()| Datum::Void)
}

/// Lists the branches to which the current role may connect.
fn list_branches(instance: &Instance, env: &Env<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("name", TEXT),
        ("state", TEXT),
        ("owner", TEXT),
        ("created_at", TIMESTAMPTZ),
        ("expires_at", TIMESTAMPTZ),
        ("start_lsn", PG_LSN),
        ("has_init", BOOL),
        ("allowed_roles", TEXT_ARRAY),
        ("outside_access", BOOL),
        ("own_bytes", INT8),
        ("shared_bytes", INT8),
    ]);
    let role_name = |oid: Oid| match oid {
        PUBLIC => Ok(Some("public".into())),
        _ => env.catalog.role_by_oid(oid).map(|row| row.map(|row| row.rolname.clone())),
    };
    let mut rows = Vec::new();
    for branch in call_manager(instance, env, |manager, _| manager.list())? {
        if !may_connect(env.catalog, env.session_info.user_oid(), &branch.access)? {
            continue;
        }
        let allowed = branch.access.allowed_roles.iter().filter_map(|oid| role_name(*oid).transpose());
        let allowed = allowed.map(|name| name.map(Datum::Text)).collect::<PgResult<Vec<_>>>()?;
        let fields = vec![
            Datum::text(branch.name.as_str()),
            Datum::text(branch.state.name()),
            text_or_null(role_name(branch.access.owner)?),
            Datum::TimestampTz(branch.created_at_us),
            branch.expires_at_us.map_or(Datum::Null, Datum::TimestampTz),
            start_lsn(&branch),
            Datum::Bool(branch.has_init_script),
            Datum::Array(ArrayValue::from_elems(TEXT, allowed).into()),
            Datum::Bool(branch.access.has_outside_access),
            Datum::Int8(branch.own_bytes.cast_signed()),
            Datum::Int8(branch.shared_bytes.cast_signed()),
        ];
        rows.push(make_row(&desc, fields));
    }
    Ok(rows_from_vec(rows))
}

fn call_manager<T>(
    instance: &Instance,
    env: &Env<'_>,
    call: impl FnOnce(&dyn BranchManager, InterruptCheck<'_>) -> PgResult<T>,
) -> PgResult<T> {
    let manager = branch_manager(instance)?;
    run_blocking(|| call(&**manager, &|| env.session_info.backend.check_for_interrupts()))
}

fn check_may_manage(env: &Env<'_>) -> PgResult<()> {
    check_has_role(env, MANAGE_BRANCHES_ROLE, "pg_manage_branches", "manage branches")
}

fn check_has_role(env: &Env<'_>, role: Oid, name: &str, action: &str) -> PgResult<()> {
    if env.catalog.has_privileges_of(env.session_info.user_oid(), role)? {
        return Ok(());
    }
    Err(permission_error(action, &format!("privileges of the \"{name}\" role")))
}

fn permission_error(action: &str, needed: &str) -> PgError {
    PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied to {action}"))
        .detail(format!("Only roles with {needed} may {action}."))
}

fn optional_text(value: &Datum) -> PgResult<Option<String>> {
    if matches!(value, Datum::Null) { Ok(None) } else { value.as_str().map(|text| Some(text.into())) }
}

fn start_lsn(branch: &BranchInfo) -> Datum {
    Datum::Lsn(branch.start_lsn.get())
}
