//! The PostgreSQL version of a volume's catalogs, stored in [`ControlRegister::PostgresVersion`].
//!
//! The lowest byte is the major version, or 0 in volumes created before this value was stored. During an upgrade, the
//! next byte is the new version and the remaining bytes are the upgrading transaction's ID. That transaction's commit
//! therefore changes the catalog rows and the version atomically.

use crate::bootstrap::{CATALOG_VERSION, OLDEST_CATALOG_VERSION};
use redoubt_access::Engine;
use redoubt_buffer::ControlRegister;
use redoubt_error::{PgError, PgResult, code};
use redoubt_txn::{Xid, XidState};
use redoubt_version::PostgresVersion;

/// A flag that is set in the stored PostgreSQL major version from volume format 5 on. Its purpose is to stop a standby
/// that runs release 0.3.0, which does not recognize the flagged version. Such a standby ignores the catalog version,
/// and would otherwise misread the newer indexes.
const VOLUME_FORMAT_5_FLAG: u8 = 0x80;

/// Returns a volume's PostgreSQL version, or `None` if it has no catalogs yet. Every instance calls this at startup,
/// and a standby after each replay.
///
/// # Errors
/// `0A000` for an unsupported PostgreSQL version, `XX001` for an unsupported catalog version. Also fails if a page
/// cannot be read.
pub fn postgres_version(engine: &Engine) -> PgResult<Option<PostgresVersion>> {
    let catalogs = engine.space().control_register_value(ControlRegister::CatalogVersion);
    if catalogs != 0 && !(OLDEST_CATALOG_VERSION..=CATALOG_VERSION).contains(&catalogs) {
        let message = format!("the catalogs are of version {catalogs}, this program needs {CATALOG_VERSION}");
        return Err(PgError::data_corrupted(message));
    }
    let register = engine.space().control_register_value(ControlRegister::PostgresVersion);
    if register == 0 {
        return Ok((catalogs != 0).then(PostgresVersion::default));
    }
    let [before, after, ..] = register.to_le_bytes();
    let upgrade = engine.txns().xid_state_blocking(Xid::new(register >> 16))?;
    let major =
        if matches!(upgrade, XidState::Committed(_)) { after } else { before & !VOLUME_FORMAT_5_FLAG };
    PostgresVersion::from_major(major.into()).map(Some).ok_or_else(|| {
        let message = format!("the cluster is at PostgreSQL {major}, which this program does not support");
        PgError::new(code::FEATURE_NOT_SUPPORTED, message)
    })
}

/// Records that the volume will have PostgreSQL version `to` once transaction `xid` commits.
pub(crate) fn record_pending_upgrade(engine: &Engine, to: PostgresVersion, xid: Xid) -> PgResult<()> {
    let versions = PostgresVersion::current().major() | u32::from(VOLUME_FORMAT_5_FLAG) | to.major() << 8;
    engine.space().set_register(ControlRegister::PostgresVersion, xid.get() << 16 | u64::from(versions))
}

/// Switches this process to the volume's PostgreSQL version. If the volume is new, stores the process's version in the
/// volume instead. Also clears the record of a finished upgrade.
pub(crate) fn sync_postgres_version(engine: &Engine) -> PgResult<()> {
    let version = postgres_version(engine)?.unwrap_or_else(PostgresVersion::current);
    version.make_current();
    let settled = u64::from(version.major()) | u64::from(VOLUME_FORMAT_5_FLAG);
    if engine.space().control_register_value(ControlRegister::PostgresVersion) == settled {
        return Ok(());
    }
    engine.space().set_register(ControlRegister::PostgresVersion, settled)
}
