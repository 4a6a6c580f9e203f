//! Merges small log objects, so that the object count grows with the bytes archived rather than with elapsed time.

use std::collections::BTreeSet;

use redoubt_page::{Lsn, record_summaries, records};

use crate::catalog::ArchiveCatalog;
use crate::error::{Result, damaged_object_error};
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::parallel::parallel_map;
use crate::point_in_time::{PointInTime, Time};
use crate::replay::records_above_lsn;
use crate::store::{CompressedContent, Store};

/// How many log objects are merged into one. The inputs have the same level (number of earlier merges), and the result
/// has the next level.
const MERGE_FAN_IN: usize = 64;
/// The minimum number of objects in a merge. Fewer than `MERGE_FAN_IN` are merged when the next object cannot be
/// included, for example because it is large.
const MIN_FAN_IN: usize = 4;
const MERGE_LEVELS: u64 = 2;
/// How many of the newest log objects are never merged, because standbys and new snapshots read them.
const NEWEST_OBJECTS_KEPT_UNMERGED: usize = 64;
/// Objects of this size or larger are not merged.
const MIN_UNMERGED_OBJECT_BYTES: u64 = 512 << 10;
/// The target size of a merged object. No more objects are added to a merge once its records reach this size.
const TARGET_MERGED_BYTES: usize = 16 << 20;

/// Returns the next run of archived log objects to merge, and how many times its records will then have been merged
/// (the merge level). The run's first object is not empty, and there are no LSN gaps between its objects.
pub(crate) fn next_objects_to_merge(
    catalog: &ArchiveCatalog,
    unreadable: &BTreeSet<ArchiveObjectName>,
) -> Option<(Vec<ArchiveObjectName>, u64)> {
    let old = catalog.names_of_kind(ObjectKind::Log).count().checked_sub(NEWEST_OBJECTS_KEPT_UNMERGED)?;
    (1..=MERGE_LEVELS).find_map(|level| {
        let (mut run, mut weight, mut before) = (Vec::<ArchiveObjectName>::new(), 0, Time(i64::MIN));
        for log in catalog.names_of_kind(ObjectKind::Log).take(old) {
            // Do not merge across a clock jump: a listing must show where the clock jumped, and how far back.
            let is_at_jump = log.time < before || [log.time, before].contains(&Time::CLOCK_JUMP_MARKER);
            before = log.time;
            let is_small = !is_at_jump
                && log.merge_level() < level
                && catalog.object_bytes(log) < MIN_UNMERGED_OBJECT_BYTES
                && !unreadable.contains(log);
            if !is_small
                || run.last().is_some_and(|last| !(log.after_lsn..=log.upto_lsn).contains(&last.upto_lsn))
            {
                if weight >= MIN_FAN_IN {
                    return Some((run, level));
                }
                (run, weight) = (Vec::new(), 0);
            }
            if is_small && (log.after_lsn < log.upto_lsn || !run.is_empty()) {
                run.push(*log);
                weight += usize::from(log.merge_level() + 1 == level);
            }
            if weight == MERGE_FAN_IN {
                return Some((run, level));
            }
        }
        None
    })
}

/// Returns the end LSN of the last log object that cannot be merged again, because it is too large or has been merged
/// too often. The newest `NEWEST_OBJECTS_KEPT_UNMERGED` objects are not considered. No merge crosses the returned LSN.
pub(crate) fn fully_merged_end_lsn(catalog: &ArchiveCatalog) -> Option<Lsn> {
    let is_settled = |log: &&ArchiveObjectName| {
        log.merge_level() >= MERGE_LEVELS || catalog.object_bytes(log) >= MIN_UNMERGED_OBJECT_BYTES
    };
    catalog
        .names_of_kind(ObjectKind::Log)
        .rev()
        .skip(NEWEST_OBJECTS_KEPT_UNMERGED)
        .find(is_settled)
        .map(|log| log.upto_lsn)
}

/// The log object produced by a merge.
pub(crate) struct MergedLogObject {
    pub(crate) name: ArchiveObjectName,
    pub(crate) records: CompressedContent,
    /// The end LSN and time of each log object that went into the merge. They are stored in a separate
    /// [`ObjectKind::MergedObjectTimes`] object.
    pub(crate) source_end_lsns_and_times: Vec<(u64, i64)>,
}

/// Merges the consecutive log objects in `run`. Merges only the first ones if they are too large together, or if the
/// first compressed page image follows them.
pub(crate) fn merge(store: &Store, run: &[ArchiveObjectName], level: u64) -> Result<MergedLogObject> {
    let (after, mut records, mut source_end_points) = (run[0].after_lsn, Vec::new(), Vec::new());
    let (mut name, mut has_images) = (ArchiveObjectName { upto_lsn: after, ..run[0] }, false);
    for (log, read) in run
        .iter()
        .zip(parallel_map(run, |log| Ok((store.get(log)?, unmerged_end_lsns_and_times(store, log)?))))
    {
        let (content, own_ends) = read?;
        if !has_images && record_summaries(&content).any(|record| record.is_compressed_image) {
            // Release 0.6.0 refuses a whole object with such a record, and must still restore the log before an upgrade.
            if !records.is_empty() {
                break;
            }
            has_images = true;
        }
        records_above_lsn(log, &content, name.upto_lsn)?
            .iter()
            .for_each(|record| records.extend_from_slice(record.bytes()));
        // The clock was not monitored between two writers, so record a possible jump.
        source_end_points
            .extend((log.epoch != name.epoch).then_some((name.upto_lsn.get(), Time::CLOCK_JUMP_MARKER.0)));
        source_end_points.extend(own_ends.iter().map(|end| (end.lsn.get(), end.time.0)));
        // The result takes the epoch and end LSN of an object that is not fenced off, so it is not fenced off either.
        name = ArchiveObjectName { after_lsn: after, part: level + 1, time: name.time.max(log.time), ..*log };
        if records.len() >= TARGET_MERGED_BYTES {
            break;
        }
    }
    let records = store.compress(ObjectKind::Log, &records)?;
    Ok(MergedLogObject { name, records, source_end_lsns_and_times: source_end_points })
}

/// Returns the end LSN and time of a log object, or of each object that it was merged from.
pub(crate) fn unmerged_end_lsns_and_times(
    store: &Store,
    log: &ArchiveObjectName,
) -> Result<Vec<PointInTime>> {
    if log.merge_level() == 0 {
        return Ok(vec![log.end_point()]);
    }
    let ends: Vec<(u64, i64)> = store.get_json(&log.times_object_name())?;
    Ok(ends.into_iter().map(|(lsn, time)| PointInTime { lsn: Lsn::new(lsn), time: Time(time) }).collect())
}

/// Extracts the records of the log object `original` from the merged object that replaced it.
pub(crate) fn extract_original_log_object(
    merged: &ArchiveObjectName,
    content: &[u8],
    original: &ArchiveObjectName,
) -> Result<Vec<u8>> {
    let mut cut = Vec::new();
    for record in records(content) {
        let record = record.map_err(|error| damaged_object_error(merged, error))?;
        if original.after_lsn < record.lsn() && record.lsn() <= original.upto_lsn {
            cut.extend_from_slice(record.bytes());
        }
    }
    Ok(cut)
}

#[cfg(test)]
mod tests {
    use redoubt_page::{Op, OpsBuf, PageId, PageKind, PgId, RecordFlags, RecordHeader, encode_record};

    use super::*;

    #[test]
    fn a_merge_ends_before_the_first_compressed_image() -> Result<()> {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::create(dir.path().to_owned().into())?;
        let image = Op::CompressedImage { kind: PageKind::new(1), checksum: 0, frame: b"never opened" };
        let mut run = Vec::new();
        for (lsn, op) in (1..).zip([&Op::Compact, &Op::Compact, &image, &Op::Compact, &image]) {
            let (after_lsn, lsn) = (Lsn::new(lsn - 1), Lsn::new(lsn));
            let header = RecordHeader {
                lsn,
                page_id: PageId::new(1),
                pg: PgId::new(0),
                prev_pg_lsn: after_lsn,
                prev_page_lsn: after_lsn,
                prev_volume_lsn: after_lsn,
                flags: RecordFlags::CPL,
            };
            let (mut ops, mut content) = (OpsBuf::new(), Vec::new());
            ops.push(op);
            encode_record(&header, ops.as_bytes(), &mut content);
            let name = ArchiveObjectName {
                kind: ObjectKind::Log,
                after_lsn,
                upto_lsn: lsn,
                time: Time(1),
                ..ArchiveObjectName::default()
            };
            store.put(&name, &content)?;
            run.push(name);
        }
        assert_eq!(merge(&store, &run, 1)?.name.upto_lsn, Lsn::new(2));
        assert_eq!(merge(&store, &run[2..], 1)?.name.upto_lsn, Lsn::new(5));
        Ok(())
    }

    #[test]
    fn merging_bounds_the_object_count_and_leaves_no_hole() {
        let (mut catalog, mut end) = (ArchiveCatalog::default(), 0);
        for serial in 0..10_000 {
            let after = Lsn::new(end);
            end += serial % 7;
            let name = ArchiveObjectName {
                kind: ObjectKind::Log,
                after_lsn: after,
                upto_lsn: Lsn::new(end),
                serial,
                time: Time(1),
                ..ArchiveObjectName::default()
            };
            catalog.extend([(name, if serial == 300 { MIN_UNMERGED_OBJECT_BYTES } else { 100 })]);
            if let Some((run, level)) = next_objects_to_merge(&catalog, &BTreeSet::new()) {
                catalog.extend([(
                    ArchiveObjectName { after_lsn: run[0].after_lsn, part: level + 1, ..run[run.len() - 1] },
                    100,
                )]);
                assert_eq!(catalog.remove_superseded_log_objects(), run);
                assert_eq!(catalog.contiguous_log_objects(Lsn::ZERO).last(), Some(&name));
            }
            assert!(catalog.names().len() < 5 * MERGE_FAN_IN);
        }
    }
}
