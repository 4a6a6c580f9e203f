//! The row locks in the record of a prepared transaction.
//!
//! The record is not updated when a row locked FOR KEY SHARE is updated or pruned. So it lists only versions that
//! cannot be removed while the transaction is prepared, and recovery follows their update chains.

use redoubt_buffer::{Lsn, RelNode};
use redoubt_error::PgResult;
use serde::{Deserialize, Serialize};

use super::store::PrepareRecord;
use crate::backend::Backend;
use crate::manager::TxnManager;
use crate::rowlocks::{Bitmap, RowKey, RowLockMode, TidGroup};
use crate::table::XidState;
use crate::transaction::Txn;
use crate::xid::Xid;

/// The header fields that link a row version into its update chain.
#[derive(Clone, Copy, Debug)]
pub struct RowVersion {
    /// The transaction that inserted the version.
    pub xmin: Xid,
    /// The transaction that updated or deleted the version, if any.
    pub xmax: Xid,
    /// The next version of the row, created by `xmax`. If `xmax` was rolled back, that location may hold another row by
    /// now.
    pub next_version: Option<RowKey>,
}

/// A prepared transaction's row locks of one mode within one [`TidGroup`] (a fixed group of row positions). The fields
/// are the TID group's relation file, first block and first slot, the lock mode, and a bitmap of the locked rows.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct LockedTidGroup(u32, u32, u16, RowLockMode, Bitmap);

/// Lists the row locks of a transaction that is being prepared. The transaction must hold a snapshot at the LSN
/// `horizon`.
pub(super) fn list_row_locks(
    txn: &Txn,
    horizon: Lsn,
    mut version_at: impl FnMut(RowKey) -> PgResult<Option<RowVersion>>,
) -> PgResult<Vec<LockedTidGroup>> {
    let (txns, backend) = (txn.manager(), txn.backend());
    let (locks, mut list) = (txns.row_locks(), Vec::new());
    for tid_group in locks.tid_groups_locked_by(backend) {
        backend.check_for_interrupts()?;
        for mode in RowLockMode::ALL {
            let mut rows = locks.rows_locked_by(backend, tid_group, mode);
            // The stronger modes block updates, so their versions cannot be removed.
            if mode == RowLockMode::KeyShare {
                for key in tid_group.row_keys(&rows) {
                    if !version_at(key)?
                        .map_or(Ok(false), |version| is_protected_from_pruning(txns, version, horizon))?
                    {
                        rows.remove(TidGroup::containing_row(key).1);
                    }
                }
                // A slot may have been pruned and reused for another row before it was read.
                rows.intersect(&locks.rows_locked_by(backend, tid_group, mode));
            }
            if !rows.is_empty() {
                let RowKey { node, block, slot } = tid_group.first_row();
                list.push(LockedTidGroup(node.0, block, slot, mode, rows));
            }
        }
    }
    Ok(list)
}

/// Whether a snapshot at `horizon` keeps a row version from being pruned. For every locked row, this is true of at
/// least one of its locked versions.
fn is_protected_from_pruning(txns: &TxnManager, version: RowVersion, horizon: Lsn) -> PgResult<bool> {
    Ok(matches!(txns.xid_state_blocking(version.xmin)?, XidState::Committed(_))
        && !matches!(txns.xid_state_blocking(version.xmax)?, XidState::Committed(lsn) if lsn <= horizon))
}

/// Whether a prepared transaction's record contains a FOR KEY SHARE row lock.
pub(super) fn has_key_share_lock(record: &PrepareRecord) -> bool {
    locked_tid_groups(record).any(|(_, _, mode)| mode == RowLockMode::KeyShare)
}

/// Reacquires the row locks listed in a prepared transaction's record, on behalf of that transaction's backend.
pub(super) fn restore_row_locks(
    txns: &TxnManager,
    backend: &Backend,
    record: &PrepareRecord,
    mut version_at: impl FnMut(RowKey) -> PgResult<Option<RowVersion>>,
) -> PgResult<()> {
    let (locks, xid) = (txns.row_locks(), record.info.xid);
    for (tid_group, rows, mode) in locked_tid_groups(record) {
        if mode != RowLockMode::KeyShare {
            locks.grant(backend, xid, tid_group, &rows, mode);
            continue;
        }
        for mut key in tid_group.row_keys(&rows) {
            // A record in format 6 may list a version that has been removed.
            let mut found = version_at(key)?;
            while let Some(version) = found {
                let (tid_group, place) = TidGroup::containing_row(key);
                if locks.rows_locked_by(backend, tid_group, mode).contains(place) {
                    break;
                }
                locks.grant(backend, xid, tid_group, &Bitmap::with_single_row(place), mode);
                let Some(next) = version.next_version else { break };
                if txns.xid_state_blocking(version.xmax)? == XidState::Aborted {
                    break;
                }
                (key, found) = (next, version_at(next)?.filter(|next| next.xmin == version.xmax));
            }
        }
    }
    Ok(())
}

/// Returns the row locks in a prepared transaction's record, whether they are stored as individual rows (up to
/// format 6) or as bitmaps.
fn locked_tid_groups(record: &PrepareRecord) -> impl Iterator<Item = (TidGroup, Bitmap, RowLockMode)> {
    let tid_group_of =
        |node, block, slot| TidGroup::containing_row(RowKey { node: RelNode(node), block, slot });
    let single = record.row_locks.iter().map(move |&(node, block, slot, mode)| {
        let (tid_group, place) = tid_group_of(node, block, slot);
        (tid_group, Bitmap::with_single_row(place), mode)
    });
    let tid_groups = record.row_lock_tiles.iter();
    single.chain(tid_groups.map(move |&LockedTidGroup(node, block, slot, mode, rows)| {
        (tid_group_of(node, block, slot).0, rows, mode)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_locks_are_read_from_a_format_6_prepare_record() {
        let json = r#"{"info": {"xid": 9, "gid": "g", "prepared_us": 0, "owner": 10, "database": 5, "changes_catalog": false},
            "xids": [9], "xmin": 8, "locks": [], "row_locks": [[7, 70, 6, "Update"], [7, 0, 1, "KeyShare"]],
            "tables_read": null, "changes": null}"#;
        let record: PrepareRecord = serde_json::from_str(json).expect("releases have written such records");
        let found: Vec<_> = locked_tid_groups(&record)
            .map(|(tid_group, rows, mode)| (tid_group.row_keys(&rows), mode))
            .collect();
        let row = |block, slot| vec![RowKey { node: RelNode(7), block, slot }];
        assert_eq!(found, [(row(70, 6), RowLockMode::Update), (row(0, 1), RowLockMode::KeyShare)]);
        assert!(has_key_share_lock(&record));
    }
}
