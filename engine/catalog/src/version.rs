//! The PostgreSQL version of a volume's catalogs, stored in [`ControlRegister::PostgresVersion`].
//!
//! The lowest byte is the major version, or 0 in volumes that predate the register. During an upgrade, the next byte is
//! the new version and the remaining bytes are the upgrading transaction's ID, so its commit changes the rows and the
//! version atomically.

use crate::bootstrap::{CATALOG_VERSION, OLDEST_VERSION};
use redoubt_access::Engine;
use redoubt_buffer::ControlRegister;
use redoubt_error::{PgError, PgResult, code};
use redoubt_txn::{Xid, XidState};
use redoubt_version::PostgresVersion;

/// A flag set in the lowest byte from format 5 on. A standby of release 0.3.0 ignores the catalog version and would
/// misread newer indexes, but it does stop at an unknown PostgreSQL version.
const SINCE_FORMAT_5: u8 = 0x80;

/// Returns a volume's PostgreSQL version, or `None` if it has no catalogs yet. Every instance calls this at startup,
/// and a standby after each replay.
///
/// # Errors
/// `0A000` for an unsupported PostgreSQL version, `XX001` for an unsupported catalog version. Also fails if a page
/// cannot be read.
pub fn postgres_version(engine: &Engine) -> PgResult<Option<PostgresVersion>> {
    let catalogs = engine.space().register(ControlRegister::CatalogVersion);
    if catalogs != 0 && !(OLDEST_VERSION..=CATALOG_VERSION).contains(&catalogs) {
        let message = format!("the catalogs are of version {catalogs}, this program needs {CATALOG_VERSION}");
        return Err(PgError::data_corrupted(message));
    }
    let register = engine.space().register(ControlRegister::PostgresVersion);
    if register == 0 {
        return Ok((catalogs != 0).then(PostgresVersion::default));
    }
    let [before, after, ..] = register.to_le_bytes();
    let upgrade = engine.txns().state_blocking(Xid::new(register >> 16))?;
    let major = if matches!(upgrade, XidState::Committed(_)) { after } else { before & !SINCE_FORMAT_5 };
    PostgresVersion::from_major(major.into()).map(Some).ok_or_else(|| {
        let message = format!("the cluster is at PostgreSQL {major}, which this program does not support");
        PgError::new(code::FEATURE_NOT_SUPPORTED, message)
    })
}

/// Records that the volume will have version `to` once transaction `xid` commits.
pub(crate) fn record_pending_upgrade(engine: &Engine, to: PostgresVersion, xid: Xid) -> PgResult<()> {
    let versions = PostgresVersion::current().major() | u32::from(SINCE_FORMAT_5) | to.major() << 8;
    engine.space().set_register(ControlRegister::PostgresVersion, xid.get() << 16 | u64::from(versions))
}

/// Sets the process's version from the volume, or the volume's from the process if the volume is new. Also clears the
/// record of a finished upgrade.
pub(crate) fn sync_version(engine: &Engine) -> PgResult<()> {
    let version = postgres_version(engine)?.unwrap_or_else(PostgresVersion::current);
    version.make_current();
    let settled = u64::from(version.major()) | u64::from(SINCE_FORMAT_5);
    if engine.space().register(ControlRegister::PostgresVersion) == settled {
        return Ok(());
    }
    engine.space().set_register(ControlRegister::PostgresVersion, settled)
}
