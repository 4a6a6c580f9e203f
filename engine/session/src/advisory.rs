//! Advisory locks: `pg_advisory_lock` and related functions (PostgreSQL's src/backend/utils/adt/lockfuncs.c).

mod freeze;

pub(crate) use freeze::{AdvisoryLockFreeze, MovedLock};

use crate::functions::{FunctionTable, session_functions};
use crate::instance::Instance;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{CallContext, Datum};
use redoubt_statement::env::StatementEnv;
use redoubt_txn::{LockMode, LockOutcome, LockScope, LockTag, LockWait};

const EXCLUSIVE: LockMode = LockMode::Exclusive;
const SHARED: LockMode = LockMode::Share;

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

pub(crate) const BUILTINS: FunctionTable = session_functions! {
    "pg_advisory_lock_int8"(&Instance): |instance, env, _, args| lock(instance, env, args, EXCLUSIVE, true);
    "pg_advisory_lock_int4"(&Instance): |instance, env, _, args| lock(instance, env, args, EXCLUSIVE, true);
    "pg_advisory_lock_shared_int8"(&Instance): |instance, env, _, args| lock(instance, env, args, SHARED, true);
    "pg_advisory_lock_shared_int4"(&Instance): |instance, env, _, args| lock(instance, env, args, SHARED, true);
    "pg_advisory_xact_lock_int8"(&Instance): |instance, env, _, args| lock(instance, env, args, EXCLUSIVE, false);
    "pg_advisory_xact_lock_int4"(&Instance): |instance, env, _, args| lock(instance, env, args, EXCLUSIVE, false);
    "pg_advisory_xact_lock_shared_int8"(&Instance): |instance, env, _, args| lock(instance, env, args, SHARED, false);
    "pg_advisory_xact_lock_shared_int4"(&Instance): |instance, env, _, args| lock(instance, env, args, SHARED, false);
    "pg_try_advisory_lock_int8"(&Instance): |instance, env, _, args| try_lock(instance, env, args, EXCLUSIVE, true);
    "pg_try_advisory_lock_int4"(&Instance): |instance, env, _, args| try_lock(instance, env, args, EXCLUSIVE, true);
    "pg_try_advisory_lock_shared_int8"(&Instance): |instance, env, _, args| try_lock(instance, env, args, SHARED, true);
    "pg_try_advisory_lock_shared_int4"(&Instance): |instance, env, _, args| try_lock(instance, env, args, SHARED, true);
    "pg_try_advisory_xact_lock_int8"(&Instance): |instance, env, _, args| try_lock(instance, env, args, EXCLUSIVE, false);
    "pg_try_advisory_xact_lock_int4"(&Instance): |instance, env, _, args| try_lock(instance, env, args, EXCLUSIVE, false);
    "pg_try_advisory_xact_lock_shared_int8"(&Instance): |instance, env, _, args| try_lock(instance, env, args, SHARED, false);
    "pg_try_advisory_xact_lock_shared_int4"(&Instance): |instance, env, _, args| try_lock(instance, env, args, SHARED, false);
    "pg_advisory_unlock_int8": |env, _, args| unlock(env, args, EXCLUSIVE);
    "pg_advisory_unlock_int4": |env, _, args| unlock(env, args, EXCLUSIVE);
    "pg_advisory_unlock_shared_int8": |env, _, args| unlock(env, args, SHARED);
    "pg_advisory_unlock_shared_int4": |env, _, args| unlock(env, args, SHARED);
    "pg_advisory_unlock_all": unlock_all;
};

/// Builds the lock tag from one 64-bit key or two 32-bit keys. The two key spaces do not overlap.
fn advisory_lock_tag(env: &Env<'_>, args: &[Datum]) -> PgResult<LockTag> {
    let (key1, key2, kind) = match args {
        [key] => {
            let key = key.as_int8()? as u64;
            ((key >> 32) as u32, key as u32, 1)
        }
        [first, second] => (first.as_int4()? as u32, second.as_int4()? as u32, 2),
        _ => return Err(PgError::internal("an advisory lock has one key or two")),
    };
    Ok(LockTag::Advisory { database: env.session_info.database, key1, key2, kind })
}

fn acquire(
    instance: &Instance,
    env: &Env<'_>,
    args: &[Datum],
    mode: LockMode,
    for_session: bool,
    wait: LockWait,
) -> PgResult<LockOutcome> {
    let tag = advisory_lock_tag(env, args)?;
    let (backend, freeze) = (&env.session_info.backend, &instance.advisory_freeze);
    let locks = env.session_info.shared.engine.txns().locks();
    freeze.wait_while_frozen(backend)?;
    let outcome = match for_session {
        true => locks.acquire(backend, tag, mode, LockScope::Session, wait)?,
        false => env.tx.txn().lock(tag, mode, wait)?,
    };
    // A request that was in progress when a freeze began may have acquired a lock released by a session that is moving
    // to another instance.
    let thawed = freeze.wait_while_frozen(backend);
    if thawed.is_err() && for_session && outcome != LockOutcome::NotAvailable {
        locks.release_session_lock(backend, tag, mode);
    }
    thawed.map(|()| outcome)
}

fn lock(
    instance: &Instance,
    env: &Env<'_>,
    args: &[Datum],
    mode: LockMode,
    for_session: bool,
) -> PgResult<Datum> {
    acquire(instance, env, args, mode, for_session, LockWait::Block)?;
    Ok(Datum::Void)
}

fn try_lock(
    instance: &Instance,
    env: &Env<'_>,
    args: &[Datum],
    mode: LockMode,
    for_session: bool,
) -> PgResult<Datum> {
    let outcome = acquire(instance, env, args, mode, for_session, LockWait::NoWait)?;
    Ok(Datum::Bool(outcome != LockOutcome::NotAvailable))
}

fn unlock(env: &Env<'_>, args: &[Datum], mode: LockMode) -> PgResult<Datum> {
    let tag = advisory_lock_tag(env, args)?;
    let had = env.session_info.shared.engine.txns().locks().release_session_lock(
        &env.session_info.backend,
        tag,
        mode,
    );
    if !had {
        let message = format!("you don't own a lock of type {}", mode.name());
        env.tx.notice(PgError::report(Severity::Warning, code::WARNING, message));
    }
    Ok(Datum::Bool(had))
}

fn unlock_all(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    env.session_info.shared.engine.txns().locks().release_all_session_locks(&env.session_info.backend);
    Ok(Datum::Void)
}
