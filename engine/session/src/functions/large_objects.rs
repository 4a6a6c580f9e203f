//! The `lo_*` functions, and a transaction's open large object descriptors.

use super::{FunctionTable, session_functions};
use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_catalog::ddl::MAX_LARGE_OBJECT_BYTES;
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, ObjectAddress, class};
use redoubt_catalog::{CatalogView, PageStore, WriteStore};
use redoubt_commands::copy::file_error;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_txn::LockMode;
use redoubt_txn::{LockTag, LockWait, Snapshot};
use std::cell::RefCell;
use std::io::{Read, Write};

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "be_lo_creat": |env, _, _| lo_create(env, "lo_creat", 0).map(Datum::Oid);
    "be_lo_create": |env, _, args| lo_create(env, "lo_create", args[0].as_oid()?).map(Datum::Oid);
    "be_lo_from_bytea": |env, _, args| create_from_reader(env, "lo_from_bytea", args[0].as_oid()?, args[1].as_bytes()?);
    "be_lo_import": |env, _, args| lo_import(env, args[0].as_str()?, 0);
    "be_lo_import_with_oid": |env, _, args| lo_import(env, args[0].as_str()?, args[1].as_oid()?);
    "be_lo_export": |env, _, args| lo_export(env, args[0].as_oid()?, args[1].as_str()?);
    "be_lo_unlink"(&Session): |session, env, _, args| lo_unlink(&session.large_objects, env, args[0].as_oid()?);
    "be_lo_get": |env, _, args| lo_get(env, args[0].as_oid()?, 0, i32::MAX);
    "be_lo_get_fragment": |env, _, args| lo_get(env, args[0].as_oid()?, args[1].as_int8()?, args[2].as_int4()?);
    "be_lo_put": |env, _, args| lo_put(env, args[0].as_oid()?, args[1].as_int8()?, args[2].as_bytes()?);
    "be_lo_open"(&Session): |session, env, _, args| lo_open(&session.large_objects, env, args[0].as_oid()?, args[1].as_int4()?);
    "be_lo_close"(&Session): |session, _, _, args| lo_close(&session.large_objects, args);
    "be_loread"(&Session): |session, env, _, args| with_descriptor(&session.large_objects, args, |object| Ok(Datum::Bytea(object.read(env, args[1].as_int4()?)?.into())));
    "be_lowrite"(&Session): |session, env, _, args| with_writable_descriptor(&session.large_objects, env, "lowrite", args, |object| object.write(env, args[1].as_bytes()?));
    "be_lo_lseek"(&Session): |session, env, _, args| with_descriptor(&session.large_objects, args, |object| {
        object.seek(env, args[1].as_int4()?.into(), args[2].as_int4()?)?.position_as_int4("lo_lseek")
    });
    "be_lo_lseek64"(&Session): |session, env, _, args| with_descriptor(&session.large_objects, args, |object| {
        Ok(Datum::Int8(object.seek(env, args[1].as_int8()?, args[2].as_int4()?)?.position as i64))
    });
    "be_lo_tell"(&Session): |session, _, _, args| with_descriptor(&session.large_objects, args, |object| object.position_as_int4("lo_tell"));
    "be_lo_tell64"(&Session): |session, _, _, args| with_descriptor(&session.large_objects, args, |object| Ok(Datum::Int8(object.position as i64)));
    "be_lo_truncate"(&Session): |session, env, _, args| with_writable_descriptor(&session.large_objects, env, "lo_truncate", args, |object| object.truncate(env, args[1].as_int4()?.into()));
    "be_lo_truncate64"(&Session): |session, env, _, args| with_writable_descriptor(&session.large_objects, env, "lo_truncate64", args, |object| object.truncate(env, args[1].as_int8()?));
};

const INV_WRITE: i32 = 0x2_0000;
const INV_READ: i32 = 0x4_0000;
const SEEK_SET: i32 = 0;
/// The maximum length of a `bytea`.
const MAX_READ_BYTES: u64 = (1 << 30) - 5;
/// The number of bytes transferred between two checks for interrupts.
const TRANSFER_CHUNK_BYTES: u64 = 1 << 18;

type Env<'a> = StatementEnv<'a>;

/// A transaction's open large objects, indexed by descriptor number.
#[derive(Default)]
pub(crate) struct LargeObjectDescriptors(Vec<Option<OpenLargeObject>>);

impl LargeObjectDescriptors {
    /// Closes the descriptors opened at this subtransaction level or deeper. Level 0 closes all.
    pub(crate) fn close_from_level(&mut self, level: usize) {
        self.close_where(|object| object.subtransaction_level >= level);
    }

    /// Reassigns the descriptors of a committed subtransaction to its parent.
    pub(crate) fn reassign_to_parent(&mut self, level: usize) {
        self.0
            .iter_mut()
            .flatten()
            .for_each(|object| object.subtransaction_level = object.subtransaction_level.min(level - 1));
    }

    fn close_where(&mut self, test: impl Fn(&OpenLargeObject) -> bool) {
        self.0.iter_mut().for_each(|slot| drop(slot.take_if(|object| test(object))));
        while self.0.pop_if(|slot| slot.is_none()).is_some() {}
    }
}

struct OpenLargeObject {
    oid: Oid,
    descriptor_number: i32,
    position: u64,
    /// The snapshot of a read-only descriptor, taken when it was opened. It hides the transaction's own later writes
    /// too. `None` for a writable descriptor, which sees those and the latest commits.
    snapshot: Option<Snapshot>,
    subtransaction_level: usize,
}

impl OpenLargeObject {
    fn new(env: &Env<'_>, oid: Oid, mode: i32) -> PgResult<OpenLargeObject> {
        if mode & (INV_READ | INV_WRITE) == 0 {
            return Err(invalid_parameter_error(format!("invalid flags for opening a large object: {mode}")));
        }
        // Anybody can create a large object with the OID of a dropped one, so today's privileges prove nothing.
        if env.tx.catalog.has_past_privileges() {
            return Err(PgError::unsupported("reading a large object in the past without being a superuser")
                .hint("The option -B of pg_dump leaves large objects out."));
        }
        let writes = mode & INV_WRITE != 0;
        let snapshot = (!writes).then(|| env.scope.snapshot.clone());
        let object = OpenLargeObject {
            oid,
            descriptor_number: 0,
            position: 0,
            snapshot,
            subtransaction_level: env.tx.subtransaction_depth(),
        };
        let row = object.with_catalog_view(env, |view| view.large_object(oid))?;
        let held = env.catalog.privileges_on_object(
            env.session_info.user_oid(),
            AclObjectKind::LargeObject,
            row.lomowner,
            row.lomacl.as_ref(),
        )?;
        if bypasses_privilege_checks(env)
            || held.contains(Privileges::SELECT) && (!writes || held.contains(Privileges::UPDATE))
        {
            return Ok(object);
        }
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied for large object {oid}")))
    }

    fn with_catalog_view<T>(
        &self,
        env: &Env<'_>,
        read: impl FnOnce(CatalogView<'_>) -> PgResult<T>,
    ) -> PgResult<T> {
        let (shared, txn) = (&env.session_info.shared, env.tx.txn());
        let store = |snapshot: &Snapshot| {
            PageStore::new(&shared.engine, &shared.catalog, env.tx.catalog, txn, snapshot)
        };
        let store = match &self.snapshot {
            Some(snapshot) => store(snapshot).at_snapshot(snapshot.clone()),
            None => store(&txn.latest_snapshot()?),
        };
        read(store.view())
    }

    fn read(&mut self, env: &Env<'_>, length: i32) -> PgResult<Vec<u8>> {
        let (mut bytes, length) = (Vec::new(), u64::try_from(length).unwrap_or(0));
        self.with_catalog_view(env, |view| {
            if length > MAX_READ_BYTES && view.large_object_size(self.oid)? > self.position + MAX_READ_BYTES {
                return Err(PgError::new(
                    code::PROGRAM_LIMIT_EXCEEDED,
                    "large object read request is too large",
                ));
            }
            loop {
                env.session_info.backend.check_for_interrupts()?;
                let done = bytes.len() as u64;
                let step = TRANSFER_CHUNK_BYTES.min(length - done);
                view.read_large_object(self.oid, self.position + done, step, &mut bytes)?;
                if (bytes.len() as u64) < done + TRANSFER_CHUNK_BYTES {
                    return Ok(());
                }
            }
        })?;
        self.position += bytes.len() as u64;
        Ok(bytes)
    }

    fn write(&mut self, env: &Env<'_>, bytes: &[u8]) -> PgResult<Datum> {
        self.modify(env, "lowrite", |ddl| ddl.write_large_object(self.oid, self.position, bytes))?;
        self.position += bytes.len() as u64;
        Ok(Datum::Int4(bytes.len() as i32))
    }

    fn truncate(&self, env: &Env<'_>, length: i64) -> PgResult<Datum> {
        self.modify(env, "lo_truncate", |ddl| {
            ddl.truncate_large_object(self.oid, checked_offset(length, "truncation")?)
        })?;
        Ok(Datum::Int4(0))
    }

    /// Modifies the large object under an exclusive lock, which serializes its writers.
    fn modify(
        &self,
        env: &Env<'_>,
        function: &str,
        run: impl FnOnce(Ddl<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        if self.snapshot.is_some() {
            let message =
                format!("large object descriptor {} was not opened for writing", self.descriptor_number);
            return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let tag = LockTag::Object {
            database: env.session_info.database,
            class: class::LARGE_OBJECT,
            object: self.oid,
            sub: 0,
        };
        env.tx.txn().lock(tag, LockMode::Exclusive, LockWait::Block)?;
        modify_catalogs(env, function, |ddl| ddl.catalog_view().large_object(self.oid).and_then(|_| run(ddl)))
    }

    fn seek(&mut self, env: &Env<'_>, by: i64, whence: i32) -> PgResult<&mut OpenLargeObject> {
        let from = match whence {
            SEEK_SET => 0,
            1 => self.position,
            2 => self.with_catalog_view(env, |view| view.large_object_size(self.oid))?,
            _ => return Err(invalid_parameter_error(format!("invalid whence setting: {whence}"))),
        };
        self.position = checked_offset((from as i64).saturating_add(by), "seek")?;
        Ok(self)
    }

    fn position_as_int4(&self, function: &str) -> PgResult<Datum> {
        i32::try_from(self.position).map(Datum::Int4).map_err(|_| {
            let message = format!(
                "{function} result out of range for large-object descriptor {}",
                self.descriptor_number
            );
            PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, message)
        })
    }
}

/// Modifies the catalogs in the middle of a statement, then restores the statement's command ID.
fn modify_catalogs<T>(
    env: &Env<'_>,
    function: &str,
    run: impl FnOnce(Ddl<'_>) -> PgResult<T>,
) -> PgResult<T> {
    check_writable(env, function)?;
    let (txn, scope) = (env.tx.txn(), StatementScope::new(env.tx, env.scope.snapshot.clone())?);
    let command = txn.command();
    txn.advance_command()?;
    let result = run(Ddl::new(scope.store(), &scope.search_path));
    txn.resume_command(command);
    result
}

fn lo_create(env: &Env<'_>, function: &str, oid: Oid) -> PgResult<Oid> {
    modify_catalogs(env, function, |ddl| ddl.create_large_object(oid, env.session_info.user_oid()))
}

fn create_from_reader(env: &Env<'_>, function: &str, oid: Oid, mut source: impl Read) -> PgResult<Datum> {
    let (oid, mut at, mut step) = (lo_create(env, function, oid)?, 0, Vec::new());
    while source
        .by_ref()
        .take(TRANSFER_CHUNK_BYTES)
        .read_to_end(&mut step)
        .map_err(|error| file_error("read server file", &error))?
        > 0
    {
        env.session_info.backend.check_for_interrupts()?;
        modify_catalogs(env, function, |ddl| ddl.write_large_object(oid, at, &step))?;
        at += step.len() as u64;
        step.clear();
    }
    Ok(Datum::Oid(oid))
}

fn lo_import(env: &Env<'_>, name: &str, oid: Oid) -> PgResult<Datum> {
    BranchMode::check_file_access()?;
    let file = std::fs::File::open(name)
        .map_err(|error| file_error(&format!("open server file \"{name}\""), &error))?;
    redoubt_buffer::run_blocking(|| create_from_reader(env, "lo_import", oid, file))
}

fn lo_export(env: &Env<'_>, oid: Oid, name: &str) -> PgResult<Datum> {
    BranchMode::check_file_access()?;
    let mut object = OpenLargeObject::new(env, oid, INV_READ)?;
    env.tx.txn().wait_for_observed_commits()?;
    let failed = |verb, error| file_error(&format!("{verb} server file \"{name}\""), &error);
    let mut file =
        redoubt_commands::copy::create_export_file(name).map_err(|error| failed("create", error))?;
    redoubt_buffer::run_blocking(|| {
        loop {
            match object.read(env, TRANSFER_CHUNK_BYTES as i32)?.as_slice() {
                [] => return Ok(Datum::Int4(1)),
                bytes => file.write_all(bytes).map_err(|error| failed("write", error))?,
            }
        }
    })
}

fn lo_unlink(descriptors: &RefCell<LargeObjectDescriptors>, env: &Env<'_>, oid: Oid) -> PgResult<Datum> {
    modify_catalogs(env, "lo_unlink", |ddl| {
        if !env
            .catalog
            .has_privileges_of(env.session_info.user_oid(), ddl.catalog_view().large_object(oid)?.lomowner)?
            && !bypasses_privilege_checks(env)
        {
            return Err(PgError::new(
                code::INSUFFICIENT_PRIVILEGE,
                format!("must be owner of large object {oid}"),
            ));
        }
        ddl.drop_objects(&[ObjectAddress::new(class::LARGE_OBJECT, oid)], DeletionBehavior::Cascade)
    })?;
    descriptors.borrow_mut().close_where(|object| object.oid == oid);
    Ok(Datum::Int4(1))
}

fn lo_get(env: &Env<'_>, oid: Oid, start: i64, length: i32) -> PgResult<Datum> {
    if length < 0 {
        return Err(invalid_parameter_error("requested length cannot be negative".into()));
    }
    Ok(Datum::Bytea(
        OpenLargeObject::new(env, oid, INV_READ)?.seek(env, start, SEEK_SET)?.read(env, length)?.into(),
    ))
}

fn lo_put(env: &Env<'_>, oid: Oid, start: i64, bytes: &[u8]) -> PgResult<Datum> {
    check_writable(env, "lo_put")?;
    OpenLargeObject::new(env, oid, INV_WRITE)?
        .modify(env, "lo_put", |ddl| ddl.write_large_object(oid, checked_offset(start, "seek")?, bytes))?;
    Ok(Datum::Void)
}

fn lo_open(
    descriptors: &RefCell<LargeObjectDescriptors>,
    env: &Env<'_>,
    oid: Oid,
    mode: i32,
) -> PgResult<Datum> {
    if mode & INV_WRITE != 0
        && env.tx.settings.bool(Parameter::TransactionReadOnly)
        && redoubt_version::Behavior::ReadOnlyLargeObjects.is_enabled()
    {
        let message = "cannot execute lo_open(INV_WRITE) in a read-only transaction";
        return Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message));
    }
    let object = OpenLargeObject::new(env, oid, mode)?;
    let slots = &mut descriptors.borrow_mut().0;
    let descriptor_number = slots.len() as i32;
    slots.push(Some(OpenLargeObject { descriptor_number, ..object }));
    Ok(Datum::Int4(descriptor_number))
}

fn lo_close(descriptors: &RefCell<LargeObjectDescriptors>, args: &[Datum]) -> PgResult<Datum> {
    let number = with_descriptor(descriptors, args, |object| Ok(object.descriptor_number))?;
    let slots = &mut descriptors.borrow_mut().0;
    slots[number as usize] = None;
    while slots.pop_if(|slot| slot.is_none()).is_some() {}
    Ok(Datum::Int4(0))
}

/// Runs a closure on the descriptor whose number is the first argument.
fn with_descriptor<T>(
    descriptors: &RefCell<LargeObjectDescriptors>,
    args: &[Datum],
    run: impl FnOnce(&mut OpenLargeObject) -> PgResult<T>,
) -> PgResult<T> {
    let number = args[0].as_int4()?;
    let mut descriptors = descriptors.borrow_mut();
    let found = usize::try_from(number).ok().and_then(|at| descriptors.0.get_mut(at)?.as_mut());
    run(found.ok_or_else(|| {
        PgError::new(code::UNDEFINED_OBJECT, format!("invalid large-object descriptor: {number}"))
    })?)
}

fn with_writable_descriptor<T>(
    descriptors: &RefCell<LargeObjectDescriptors>,
    env: &Env<'_>,
    function: &str,
    args: &[Datum],
    run: impl FnOnce(&mut OpenLargeObject) -> PgResult<T>,
) -> PgResult<T> {
    check_writable(env, function)?;
    with_descriptor(descriptors, args, run)
}

fn check_writable(env: &Env<'_>, function: &str) -> PgResult<()> {
    if env.tx.settings.bool(Parameter::TransactionReadOnly) {
        let message = format!("cannot execute {function}() in a read-only transaction");
        return Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message));
    }
    Ok(())
}

fn bypasses_privilege_checks(env: &Env<'_>) -> bool {
    env.session_info.is_superuser() || env.tx.settings.bool(Parameter::LoCompatPrivileges)
}

fn checked_offset(target: i64, of: &str) -> PgResult<u64> {
    let valid = u64::try_from(target).ok().filter(|target| *target <= MAX_LARGE_OBJECT_BYTES);
    valid.ok_or_else(|| invalid_parameter_error(format!("invalid large object {of} target: {target}")))
}

fn invalid_parameter_error(message: String) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}
