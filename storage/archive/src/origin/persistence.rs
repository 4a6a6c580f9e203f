//! Makes the current state of an origin (a point-in-time image of a volume) durable. New objects are written first,
//! then the index that lists them, and then the old objects are deleted.

use std::collections::BTreeSet;

use super::part::PART_BYTES;
use super::{BaseImage, BaseImageIndex};
use crate::error::Result;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::parallel::parallel_map;
use crate::point_in_time::Time;
use crate::restore::RestorePlan;

/// Once a point-in-time image stores one page range in this many objects, the newest of the objects that hold the
/// range's log records are merged.
const MAX_OBJECTS_PER_PART: usize = 16;
/// When the stored log records of a page range reach this size, they are applied to the range's page images. The images
/// are never larger than this.
const MAX_PART_LOG_BYTES: u64 = PART_BYTES;
/// That size in the origin of a branch, for which somebody is waiting.
const MAX_BRANCH_PART_LOG_BYTES: u64 = 3 * PART_BYTES;

/// The size at which a *pack*, an object with the log records of several page ranges, is closed. A range with at least
/// this many records gets an object of its own.
const PACK_BYTES: usize = 256 << 10;
/// How many packs a page range may have beyond [`MAX_OBJECTS_PER_PART`].
const MAX_PACKS_PER_PART: usize = 16;

impl BaseImageIndex {
    /// Whether every part can take a pack, and then still those of a branch. A part that cannot is merged, which reads
    /// all its packs.
    pub(super) fn has_room_for_packs(&self) -> bool {
        self.parts.values().all(|objects| objects.len() + 3 <= MAX_OBJECTS_PER_PART + MAX_PACKS_PER_PART)
    }
}

impl BaseImage {
    /// Saves a new point-in-time image on its way to the target of its plan, or at that target.
    pub(super) fn save_as_planned(&self, plan: &RestorePlan) -> Result<()> {
        if !plan.is_for_branch {
            return self.save();
        }
        self.write_packs()?;
        self.save_with_log_limit(MAX_BRANCH_PART_LOG_BYTES)
    }

    /// Moves the unsaved records of the page ranges that have few into packs. The index names a pack for each of its
    /// ranges. A range that has too many objects is left out, so that the next save merges them.
    pub(super) fn write_packs(&self) -> Result<()> {
        let (state, time) = (&mut *self.state.lock(), Time::now());
        let mut packs = Vec::<(Vec<u64>, Vec<u8>)>::new();
        let is_packed = |(part, records): &(&u64, &Vec<u8>)| {
            records.len() < PACK_BYTES
                && state.index.parts.get(part).map_or(0, Vec::len) < MAX_OBJECTS_PER_PART + MAX_PACKS_PER_PART
        };
        for (part, records) in state.unsaved_records.iter().filter(is_packed) {
            match packs.last_mut().filter(|(_, content)| content.len() < PACK_BYTES) {
                Some((parts, content)) => {
                    parts.push(*part);
                    content.extend_from_slice(records);
                }
                None => packs.push((vec![*part], records.clone())),
            }
        }
        let lsn = state.lsn;
        let name_of = |(parts, content): &(Vec<u64>, Vec<u8>)| ArchiveObjectName {
            kind: ObjectKind::Changes,
            after_lsn: lsn,
            upto_lsn: lsn,
            serial: content.len() as u64,
            part: parts[0],
            time,
            ..ArchiveObjectName::default()
        };
        parallel_map(&packs, |pack| {
            self.store.put_without_flushing_folder(&name_of(pack), &pack.1).map(drop)
        })
        .collect::<Result<()>>()?;
        if !packs.is_empty() {
            self.store.flush_folder(ObjectKind::Changes)?;
        }
        for pack in &packs {
            for part in &pack.0 {
                state.unsaved_records.remove(part);
                state.index.parts.entry(*part).or_default().push(name_of(pack));
            }
        }
        Ok(())
    }

    /// Saves this point-in-time image, so that it reopens at its current LSN. Pages can be read concurrently.
    ///
    /// # Errors
    /// When the directory cannot be written, or an object is damaged. Nothing is lost in that case.
    pub fn save(&self) -> Result<()> {
        self.save_with_log_limit(MAX_PART_LOG_BYTES)
    }

    fn save_with_log_limit(&self, max_part_log_bytes: u64) -> Result<()> {
        let index = self.write_objects_and_index(max_part_log_bytes)?;
        let all = self.store.list_objects_of_kinds(&[
            ObjectKind::BaseImageIndex,
            ObjectKind::PageImages,
            ObjectKind::Changes,
            ObjectKind::Log,
        ])?;
        let is_later_log =
            |name: &ArchiveObjectName| name.kind == ObjectKind::Log && name.upto_lsn >= index.upto_lsn;
        let mut unneeded = BTreeSet::from_iter(all.names().copied().filter(|name| !is_later_log(name)));
        for name in self.state.lock().index.objects().chain([index]) {
            unneeded.remove(&name);
        }
        self.store.delete(&Vec::from_iter(unneeded))
    }

    /// Saves this point-in-time image, and keeps the objects of its earlier saved states.
    pub(super) fn checkpoint(&self) -> Result<()> {
        self.write_objects_and_index(MAX_PART_LOG_BYTES).map(drop)
    }

    /// Returns the name of the index object that lists the new state's objects. The name's `serial` field holds the time
    /// of the last change.
    fn write_objects_and_index(&self, max_part_log_bytes: u64) -> Result<ArchiveObjectName> {
        let (mut index, lsn, changed) = {
            let state = self.state.lock();
            (state.index.clone(), state.lsn, state.unsaved_records.keys().copied().collect::<Vec<_>>())
        };
        let name = ArchiveObjectName {
            kind: ObjectKind::BaseImageIndex,
            after_lsn: lsn,
            upto_lsn: lsn,
            time: Time::now(),
            ..ArchiveObjectName::default()
        };
        let save = |part: &u64| {
            let objects = index.parts.get(part).cloned().unwrap_or_default();
            Ok((
                *part,
                self.save_page_range(ArchiveObjectName { part: *part, ..name }, objects, max_part_log_bytes)?,
            ))
        };
        let saved = parallel_map(&changed, save).collect::<Result<Vec<_>>>()?;
        let new_objects = saved.iter().filter_map(|(_, objects)| objects.last());
        for kind in BTreeSet::from_iter(new_objects.map(|object| object.kind)) {
            self.store.flush_folder(kind)?;
        }
        index.parts.extend(saved);
        let name = ArchiveObjectName {
            serial: index.last_commit_us.max(index.last_change_us).unwrap_or(0).max(0).cast_unsigned(),
            ..name
        };
        self.store.put_json(&name, &index)?;
        let mut state = self.state.lock();
        state.index = index;
        state.unsaved_records.clear();
        Ok(name)
    }

    /// Saves the unsaved log records of a page range, and returns the updated list of the objects that store the range.
    /// Each new object's name carries its content size in the `serial` field.
    fn save_page_range(
        &self,
        name: ArchiveObjectName,
        mut objects: Vec<ArchiveObjectName>,
        max_log_bytes: u64,
    ) -> Result<Vec<ArchiveObjectName>> {
        let (mut kind, mut content) =
            (ObjectKind::Changes, self.state.lock().unsaved_records[&name.part].clone());
        let changes = objects.iter().filter(|object| object.kind == ObjectKind::Changes);
        if changes.map(|object| object.serial).fold(content.len() as u64, u64::saturating_add)
            >= max_log_bytes
        {
            let whole = self.content_with_unsaved(name.part, &std::mem::take(&mut objects), content)?;
            let pages = whole.build_pages().collect::<Result<Vec<_>>>()?;
            (kind, content) = (
                ObjectKind::PageImages,
                pages.iter().map(|page| &page.bytes()[..]).collect::<Vec<_>>().concat(),
            );
        } else if objects.len() >= MAX_OBJECTS_PER_PART {
            let newer = objects.split_off(first_index_to_merge(&objects));
            content = [self.read_objects(&newer)?.concat(), content].concat();
        }
        let name = ArchiveObjectName { kind, serial: content.len() as u64, ..name };
        self.store.put_without_flushing_folder(&name, &content)?;
        objects.push(name);
        Ok(objects)
    }
}

/// Returns the index in a page range's `objects` from which its log record objects are merged. A leading object is left
/// out if it is larger than a quarter of all later ones together, so that a record is not rewritten in every merge.
fn first_index_to_merge(objects: &[ArchiveObjectName]) -> usize {
    let later_bytes =
        |at: usize| objects[at + 1..].iter().map(|object| object.serial).fold(0, u64::saturating_add);
    let is_small =
        |at: &usize| objects[*at].kind == ObjectKind::Changes && objects[*at].serial <= later_bytes(*at) / 4;
    (0..MAX_OBJECTS_PER_PART / 2).find(is_small).unwrap_or(MAX_OBJECTS_PER_PART / 2)
}

#[cfg(test)]
pub(super) mod tests {
    use redoubt_page::{Lsn, Op, OpsBuf, PageId, PageKind, PgId, RecordFlags, RecordHeader, encode_record};

    use super::*;
    use crate::base_backup::{Manifest, PAGES_PER_BACKUP_PART};
    use crate::store::Store;

    pub(in crate::origin) const PART_COUNT: u64 = 40;

    /// Appends a record for the first page of each part, as the log would.
    pub(in crate::origin) fn change_every_part(image: &BaseImage, round: u64) {
        let state = &mut *image.state.lock();
        for part in 0..PART_COUNT {
            let mut ops = OpsBuf::new();
            if round == 0 {
                ops.push(&Op::Initialise { kind: PageKind::new(1), special: &[] });
            }
            ops.push(&Op::InsertItem { slot: 0, bytes: &round.to_le_bytes(), shifts_slots: true });
            let header = RecordHeader {
                lsn: Lsn::new(state.lsn.get() + 1),
                page_id: PageId::new(part * PAGES_PER_BACKUP_PART),
                pg: PgId::new(0),
                prev_pg_lsn: state.lsn,
                prev_page_lsn: Lsn::new((state.lsn.get() + 1).saturating_sub(PART_COUNT)),
                prev_volume_lsn: state.lsn,
                flags: RecordFlags::CPL,
            };
            encode_record(&header, ops.as_bytes(), state.unsaved_records.entry(part).or_default());
            state.lsn = header.lsn;
        }
    }

    pub(in crate::origin) fn empty_image(dir: &std::path::Path) -> Result<BaseImage> {
        let index = BaseImageIndex {
            manifest: Manifest { format_version: 8, segment_pages: 1 << 20, omits_inherited_pages: false },
            base: None,
            last_commit_us: None,
            last_change_us: None,
            parts: Default::default(),
            held: None,
            published: None,
            inherited_from: None,
        };
        BaseImage::from_index(Store::create(dir.to_owned().into())?, None, (index, Lsn::ZERO), dir)
    }

    #[test]
    fn repeated_saves_write_packs_and_keep_the_objects_of_a_part_few() -> Result<()> {
        let dir = tempfile::tempdir().expect("a directory");
        let image = empty_image(dir.path())?;
        let plan = RestorePlan::from_base_backup(ArchiveObjectName::default(), Lsn::MAX).for_branch();
        let most_objects = MAX_OBJECTS_PER_PART + MAX_PACKS_PER_PART;
        for round in 0..2 * most_objects {
            change_every_part(&image, round as u64);
            image.save_as_planned(&plan)?;
            let index = image.state.lock().index.clone();
            assert!(index.parts.values().all(|objects| objects.len() <= most_objects));
            assert!(round >= most_objects || BTreeSet::from_iter(index.objects()).len() == round + 1);
        }
        let reopened = BaseImage::open(dir.path())?;
        for part in 0..PART_COUNT {
            let page = reopened.read_page(PageId::new(part * PAGES_PER_BACKUP_PART))?;
            assert_eq!(page.lsn().get(), image.lsn().get() - PART_COUNT + part + 1);
        }
        Ok(())
    }
}
