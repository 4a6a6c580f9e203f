//! Merges small log objects, so that the object count grows with the bytes archived rather than with elapsed time.

use std::collections::BTreeSet;

use redoubt_page::{Lsn, records};

use crate::catalog::Catalog;
use crate::error::{Result, damaged_object_error};
use crate::name::{ObjectKind, ObjectName};
use crate::parallel::parallel_map;
use crate::point_in_time::{PointInTime, Time};
use crate::replay::records_above_lsn;
use crate::store::Store;

/// How many log objects are merged into one. The inputs have the same level (number of earlier merges), and the result
/// has the next level.
const MERGE_FAN_IN: usize = 64;
/// The minimum number of objects in a merge. Fewer than `MERGE_FAN_IN` are merged when the next object cannot be
/// included, for example because it is large.
const MIN_FAN_IN: usize = 4;
const MERGE_LEVELS: u64 = 2;
/// How many of the newest log objects are never merged, because standbys and new snapshots read them.
const UNMERGED_TAIL_OBJECTS: usize = 64;
/// Objects of this size or larger are not merged.
const LARGE_OBJECT_BYTES: u64 = 512 << 10;
/// The target size of a merged object. No more objects are added to a merge once its records reach this size.
const TARGET_MERGED_BYTES: usize = 16 << 20;

/// Returns the next consecutive log objects to merge, and the result's level (how many times its records will have been
/// merged). The first object is not empty, and each starts at or before the end of the previous one.
pub(crate) fn next_objects_to_merge(
    catalog: &Catalog,
    unreadable: &BTreeSet<ObjectName>,
) -> Option<(Vec<ObjectName>, u64)> {
    let old = catalog.names_of_kind(ObjectKind::Log).count().checked_sub(UNMERGED_TAIL_OBJECTS)?;
    (1..=MERGE_LEVELS).find_map(|level| {
        let (mut run, mut weight, mut before) = (Vec::<ObjectName>::new(), 0, Time(i64::MIN));
        for log in catalog.names_of_kind(ObjectKind::Log).take(old) {
            // Do not merge across a clock jump: a listing must show where the clock jumped, and how far back.
            let is_at_jump = log.time < before || [log.time, before].contains(&Time::CLOCK_JUMP);
            before = log.time;
            let is_small = !is_at_jump
                && log.merge_level() < level
                && catalog.object_bytes(log) < LARGE_OBJECT_BYTES
                && !unreadable.contains(log);
            if !is_small || run.last().is_some_and(|last| !(log.after..=log.upto).contains(&last.upto)) {
                if weight >= MIN_FAN_IN {
                    return Some((run, level));
                }
                (run, weight) = (Vec::new(), 0);
            }
            if is_small && (log.after < log.upto || !run.is_empty()) {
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

/// Returns the end LSN of the last log object that is too large, or has been merged too often, to be merged again. The
/// newest `UNMERGED_TAIL_OBJECTS` objects are not considered. No merge crosses the returned LSN.
pub(crate) fn fully_merged_end_lsn(catalog: &Catalog) -> Option<Lsn> {
    let is_settled = |log: &&ObjectName| {
        log.merge_level() >= MERGE_LEVELS || catalog.object_bytes(log) >= LARGE_OBJECT_BYTES
    };
    catalog
        .names_of_kind(ObjectKind::Log)
        .rev()
        .skip(UNMERGED_TAIL_OBJECTS)
        .find(is_settled)
        .map(|log| log.upto)
}

/// The log object produced by a merge.
pub(crate) struct MergedObject {
    pub(crate) name: ObjectName,
    pub(crate) records: Vec<u8>,
    /// The end LSN and time of each log object that went into the merge. They are stored in a separate
    /// [`ObjectKind::MergedTimes`] object.
    pub(crate) source_end_points: Vec<(u64, i64)>,
}

/// Merges the consecutive log objects in `run`. If they are too large together, merges only the first ones.
pub(crate) fn merge(store: &Store, run: &[ObjectName], level: u64) -> Result<MergedObject> {
    let (after, mut records, mut source_end_points) = (run[0].after, Vec::new(), Vec::new());
    let mut name = ObjectName { upto: after, ..run[0] };
    for (log, read) in
        run.iter().zip(parallel_map(run, |log| Ok((store.get(log)?, original_end_points(store, log)?))))
    {
        let (content, own_ends) = read?;
        records_above_lsn(log, &content, name.upto)?
            .iter()
            .for_each(|record| records.extend_from_slice(record.bytes()));
        // The clock was not monitored between two writers, so record a possible jump.
        source_end_points.extend((log.epoch != name.epoch).then_some((name.upto.get(), Time::CLOCK_JUMP.0)));
        source_end_points.extend(own_ends.iter().map(|end| (end.lsn.get(), end.time.0)));
        // The result takes the epoch and end LSN of an object that is not fenced off, so it is not fenced off either.
        name = ObjectName { after, part: level + 1, time: name.time.max(log.time), ..*log };
        if records.len() >= TARGET_MERGED_BYTES {
            break;
        }
    }
    Ok(MergedObject { name, records, source_end_points })
}

/// Returns the end LSN and time of a log object, or of each object that it was merged from.
pub(crate) fn original_end_points(store: &Store, log: &ObjectName) -> Result<Vec<PointInTime>> {
    if log.merge_level() == 0 {
        return Ok(vec![log.end_point()]);
    }
    let ends: Vec<(u64, i64)> = store.get_json(&log.times_object_name())?;
    Ok(ends.into_iter().map(|(lsn, time)| PointInTime { lsn: Lsn::new(lsn), time: Time(time) }).collect())
}

/// Extracts the records of the log object `original` from the merged object that replaced it.
pub(crate) fn extract_original(
    merged: &ObjectName,
    content: &[u8],
    original: &ObjectName,
) -> Result<Vec<u8>> {
    let mut cut = Vec::new();
    for record in records(content) {
        let record = record.map_err(|error| damaged_object_error(merged, error))?;
        if original.after < record.lsn() && record.lsn() <= original.upto {
            cut.extend_from_slice(record.bytes());
        }
    }
    Ok(cut)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_bounds_the_object_count_and_leaves_no_hole() {
        let (mut catalog, mut end) = (Catalog::default(), 0);
        for serial in 0..10_000 {
            let after = Lsn::new(end);
            end += serial % 7;
            let name = ObjectName {
                kind: ObjectKind::Log,
                after,
                upto: Lsn::new(end),
                serial,
                time: Time(1),
                ..ObjectName::default()
            };
            catalog.extend([(name, if serial == 300 { LARGE_OBJECT_BYTES } else { 100 })]);
            if let Some((run, level)) = next_objects_to_merge(&catalog, &BTreeSet::new()) {
                catalog.extend([(
                    ObjectName { after: run[0].after, part: level + 1, ..run[run.len() - 1] },
                    100,
                )]);
                assert_eq!(catalog.remove_merged(), run);
                assert_eq!(catalog.contiguous_log_objects(Lsn::ZERO).last(), Some(&name));
            }
            assert!(catalog.names().len() < 5 * MERGE_FAN_IN);
        }
    }
}
