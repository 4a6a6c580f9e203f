//! Simulates archive ownership for one seed. Writers fail over while the old ones keep running, and clusters are copied
//! while they run. Both the object store and the metadata store lose responses, hang and roll back.
//!
//! A *twin* is a copy with the same `ClusterLocation`, as a machine snapshot produces. A seed has either twins or an
//! object store that rolls back, but not both, because the rollback would lose the fences between the twins.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::{
    ArchiveClaim, ArchiveWriter, ClusterLocation, FolderListing, FolderOwnershipCore, LogPrefixMatch,
    OwnerRecord, OwnershipStep,
};

use crate::metadata_store::{SimulatedStore, StoreFaults, StoreResponse};
use crate::readers::ensure;
use crate::rng::Rng;
use crate::run::InjectedBugs;

const FAULTS_END_MS: u64 = 2000;
const END_MS: u64 = 4000;
/// The number of LSNs that a recovery truncates. It exceeds the number that a writer appends in a whole run.
const LSNS_TRUNCATED_PER_RECOVERY: u64 = 10_000;
const MAX_CLUSTERS: usize = 5;

/// A log record: its LSN and its content.
type LogRecord = (u64, u64);

#[derive(Clone)]
struct Cluster {
    identity: ClusterLocation,
    epoch: u64,
    log: Vec<LogRecord>,
    next_lsn: u64,
    /// The archive folder that the cluster last owned.
    last_owned_folder: Option<u64>,
}

/// An archived log object. The model remembers it, but it counts as stored only while the simulated object store
/// contains its key.
struct ArchivedObject {
    key: String,
    folder: u64,
    epoch: VolumeEpoch,
    /// The index of the object's first record in the log.
    first_record_index: usize,
    records: Vec<LogRecord>,
    is_confirmed: bool,
}

impl ArchivedObject {
    fn last_lsn(&self) -> Lsn {
        Lsn::new(self.records.last().map_or(0, |(lsn, _)| *lsn))
    }

    fn is_part_of_log(&self, log: &[LogRecord]) -> bool {
        log.get(self.first_record_index..).is_some_and(|rest| rest.starts_with(&self.records))
    }
}

#[derive(Clone)]
enum StoredValue {
    Claim(ArchiveClaim),
    Owner(OwnerRecord),
    Object,
}

enum PendingRequest {
    Ownership(OwnershipStep),
    Put(usize),
    Confirmation(Option<usize>),
}

struct Writer {
    cluster_index: usize,
    identity: ArchiveWriter,
    /// Set once another writer has replaced this one: the log's length at that time, and the time when this writer's
    /// process exits.
    deposed_log_len_and_exit_ms: Option<(usize, u64)>,
    ownership_core: Option<FolderOwnershipCore>,
    pending_request: Option<PendingRequest>,
    archive_claim_revision: Option<u64>,
    owner_revision_and_record: (Option<u64>, OwnerRecord),
    /// The number of records that the writer considers archived, and the object that contains the last of them.
    archived_record_count_and_last_object: (usize, Option<usize>),
}

struct World {
    rng: Rng,
    #[cfg_attr(not(feature = "injected-bugs"), expect(dead_code, reason = "bug only"))]
    injected_bugs: InjectedBugs,
    now_ms: u64,
    has_identical_copies: bool,
    metadata_store: SimulatedStore<usize, StoredValue>,
    object_store: SimulatedStore<usize, StoredValue>,
    clusters: Vec<Cluster>,
    writers: Vec<Writer>,
    objects: Vec<ArchivedObject>,
    /// The cluster identity of each archive folder's first owner.
    first_owner_by_folder: BTreeMap<u64, ClusterLocation>,
    /// The archive folders that were at any time marked as no longer used by their cluster.
    abandoned_folders: BTreeSet<u64>,
}

/// Runs the archive ownership simulation for one seed.
///
/// # Errors
/// Fails if a folder mixes histories, loses confirmed objects or is taken over by a copy, or if a cluster is not fully
/// archived in the end.
pub fn run_archives(seed: u64, bugs: InjectedBugs) -> Result<(), String> {
    let faults = |goes_back: bool| StoreFaults {
        rollback_permille: 10 * u64::from(goes_back),
        ..StoreFaults::UNRELIABLE
    };
    let first = Cluster {
        identity: ClusterLocation::default(),
        epoch: 0,
        log: Vec::new(),
        next_lsn: 1,
        last_owned_folder: None,
    };
    let mut world = World {
        rng: Rng::new(seed, 0),
        injected_bugs: bugs,
        now_ms: 0,
        has_identical_copies: seed.is_multiple_of(2),
        metadata_store: SimulatedStore::new(seed, faults(seed.is_multiple_of(3))),
        object_store: SimulatedStore::new(!seed, faults(seed % 4 == 1)),
        clusters: vec![first],
        writers: Vec::new(),
        objects: Vec::new(),
        first_owner_by_folder: BTreeMap::new(),
        abandoned_folders: BTreeSet::new(),
    };
    world.start_writer(0);
    for now_ms in 0..END_MS {
        world.now_ms = now_ms;
        if now_ms < FAULTS_END_MS {
            world.inject_random_events();
        } else {
            (world.metadata_store.faults, world.object_store.faults) = Default::default();
        }
        while let Some((id, answer)) =
            world.metadata_store.poll(now_ms).or_else(|| world.object_store.poll(now_ms))
        {
            world.on_store_response(id, answer);
        }
        (0..world.writers.len()).try_for_each(|id| world.step_writer(id))?;
        if now_ms % 100 == 99 {
            world.check_folders()?;
        }
    }
    let is_archived = |cluster: &Cluster| {
        let folder = cluster.last_owned_folder.unwrap_or(0);
        let listed = world.restorable_objects(folder, &world.owner_record(folder));
        world.contiguous_record_prefix(&listed).0 == cluster.log.len()
            && listed.iter().all(|at| world.objects[*at].is_part_of_log(&cluster.log))
    };
    ensure(world.clusters.iter().all(is_archived), "a cluster's log is not in its folder")
}

fn claim_key(cluster: usize) -> String {
    format!("claim-{cluster}")
}

fn owner_record_key(folder: u64) -> String {
    format!("{folder}/owner")
}

impl World {
    fn inject_random_events(&mut self) {
        let at = self.rng.next_below(self.clusters.len());
        if self.rng.chance_permille(80) {
            let cluster = &mut self.clusters[at];
            cluster.log.push((cluster.next_lsn, self.rng.next()));
            cluster.next_lsn += 1;
        }
        if self.rng.chance_permille(8) {
            self.start_writer(at);
        }
        if self.clusters.len() < MAX_CLUSTERS && self.rng.chance_permille(3) {
            let (mut copy, id) = (self.clusters[at].clone(), self.clusters.len());
            if !self.has_identical_copies || self.rng.chance_permille(200) {
                copy.identity.id = id as u64;
            }
            if let Some(claim) = self.metadata_store.peek(&claim_key(at)).cloned() {
                self.metadata_store.put(&claim_key(id), claim);
            }
            self.clusters.push(copy);
            self.start_writer(id);
            // Simulate a cold copy: the original restarts too, and both use the same LSNs.
            if self.rng.chance_permille(500) {
                self.start_writer(at);
            }
        }
    }

    fn start_writer(&mut self, at: usize) {
        let cluster = &mut self.clusters[at];
        for writer in self.writers.iter_mut().filter(|writer| writer.cluster_index == at) {
            writer
                .deposed_log_len_and_exit_ms
                .get_or_insert((cluster.log.len(), self.now_ms + self.rng.next_between(0, 300)));
        }
        // Failed attempts to open the volume also consume epochs.
        cluster.epoch += self.rng.next_between(1, 2);
        cluster.next_lsn += LSNS_TRUNCATED_PER_RECOVERY;
        let (writer_id, epoch) = (self.rng.next(), VolumeEpoch::new(cluster.epoch));
        self.writers.push(Writer {
            cluster_index: at,
            identity: ArchiveWriter { writer_id, epoch, location: cluster.identity },
            deposed_log_len_and_exit_ms: None,
            ownership_core: None,
            pending_request: None,
            archive_claim_revision: None,
            owner_revision_and_record: Default::default(),
            archived_record_count_and_last_object: (0, None),
        });
    }

    fn writer_log(&self, id: usize) -> &[LogRecord] {
        let (writer, log) = (&self.writers[id], &self.clusters[self.writers[id].cluster_index].log);
        &log[..writer.deposed_log_len_and_exit_ms.map_or(log.len(), |(length, _)| length)]
    }

    fn step_writer(&mut self, id: usize) -> Result<(), String> {
        let (writer, now_ms) = (&mut self.writers[id], self.now_ms);
        let has_ended = writer.deposed_log_len_and_exit_ms.is_some_and(|(_, end_ms)| end_ms <= now_ms);
        if writer.pending_request.is_some() || has_ended || self.rng.chance_permille(700) {
            return Ok(());
        }
        let core = writer
            .ownership_core
            .get_or_insert_with(|| FolderOwnershipCore::new(writer.identity, self.rng.next()));
        #[cfg(feature = "injected-bugs")]
        core.inject_bug(self.injected_bugs.protocol);
        let (step, key) = (core.next_step(), claim_key(writer.cluster_index));
        match step.clone() {
            OwnershipStep::ReadArchiveClaim => self.metadata_store.read(now_ms, id, &key),
            OwnershipStep::WriteClaim(claim) => {
                self.metadata_store.compare_and_set(
                    now_ms,
                    id,
                    &key,
                    writer.archive_claim_revision,
                    StoredValue::Claim(claim),
                );
            }
            OwnershipStep::ReadAllFolderOwners | OwnershipStep::ListFolder { .. } => {
                self.object_store.read(now_ms, id, "")
            }
            OwnershipStep::ReadOwnerRecord(folder) => {
                self.object_store.read(now_ms, id, &owner_record_key(folder))
            }
            OwnershipStep::WriteOwnerRecord(folder, record) => {
                self.object_store.compare_and_set(
                    now_ms,
                    id,
                    &owner_record_key(folder),
                    writer.owner_revision_and_record.0,
                    StoredValue::Owner(record),
                );
            }
            OwnershipStep::Acquired(folder) => return self.archive_log(id, folder),
            OwnershipStep::Deposed(_) => {
                return ensure(writer.deposed_log_len_and_exit_ms.is_some(), "the writer gives up");
            }
        }
        writer.pending_request = Some(PendingRequest::Ownership(step));
        Ok(())
    }

    fn archive_log(&mut self, id: usize, folder: u64) -> Result<(), String> {
        let Writer {
            cluster_index,
            identity,
            deposed_log_len_and_exit_ms,
            archived_record_count_and_last_object: (first_record_index, _),
            ..
        } = self.writers[id];
        let home = *self.first_owner_by_folder.entry(folder).or_insert(identity.location);
        ensure(home == identity.location, "a copy owns its original's folder")?;
        if deposed_log_len_and_exit_ms.is_none()
            && let Some(former) = self.clusters[cluster_index]
                .last_owned_folder
                .replace(folder)
                .filter(|former| *former != folder)
            && self.metadata_store.rollback_count() + self.object_store.rollback_count() == 0
        {
            ensure(self.abandoned_folders.contains(&former), "a folder is left without a note")?;
            ensure(
                self.has_identical_copies || self.first_owner_by_folder[&former] != home,
                "a folder is left without a reason",
            )?;
        }
        let records = self.writer_log(id).get(first_record_index..).unwrap_or_default().to_vec();
        self.writers[id].pending_request = Some(if records.is_empty() {
            self.object_store.read(self.now_ms, id, &owner_record_key(folder));
            PendingRequest::Confirmation(None)
        } else {
            let key = format!("{folder}/{}", self.objects.len());
            self.object_store.compare_and_set(self.now_ms, id, &key, None, StoredValue::Object);
            self.objects.push(ArchivedObject {
                key,
                folder,
                epoch: identity.epoch,
                first_record_index,
                records,
                is_confirmed: false,
            });
            PendingRequest::Put(self.objects.len() - 1)
        });
        Ok(())
    }

    fn on_store_response(&mut self, id: usize, response: StoreResponse<StoredValue>) {
        let writer = &mut self.writers[id];
        let (Some(mut core), Some(pending)) = (writer.ownership_core.take(), writer.pending_request.take())
        else {
            return;
        };
        let (revision, value) = match response {
            StoreResponse::Conflict | StoreResponse::TimedOut => return,
            StoreResponse::Written(revision) => (Some(revision), None),
            StoreResponse::Read(read) => read.unzip(),
        };
        let (claim, record) = match value {
            Some(StoredValue::Claim(claim)) => (Some(claim), OwnerRecord::default()),
            Some(StoredValue::Owner(record)) => (None, record),
            Some(StoredValue::Object) | None => Default::default(),
        };
        match pending {
            PendingRequest::Ownership(OwnershipStep::ReadArchiveClaim) => {
                writer.archive_claim_revision = revision;
                core.on_claim(claim);
            }
            PendingRequest::Ownership(OwnershipStep::WriteClaim(claim)) => {
                writer.archive_claim_revision = revision;
                core.on_claim(Some(claim));
            }
            PendingRequest::Ownership(OwnershipStep::ReadOwnerRecord(folder)) => {
                self.abandoned_folders.extend(record.folder_switch_reason.map(|_| folder));
                writer.owner_revision_and_record = (revision, record.clone());
                core.on_owner_record(folder, record);
            }
            PendingRequest::Ownership(OwnershipStep::WriteOwnerRecord(folder, record)) => {
                self.abandoned_folders.extend(record.folder_switch_reason.map(|_| folder));
                writer.owner_revision_and_record = (revision, record.clone());
                core.on_record_written(folder, record);
            }
            PendingRequest::Ownership(OwnershipStep::ListFolder { folder_id, must_compare_records }) => {
                core.on_listing(self.folder_listing(id, folder_id, must_compare_records));
            }
            PendingRequest::Ownership(_) => core.on_archive_folders_listed(
                self.first_owner_by_folder.keys().map(|folder| (*folder, self.owner_record(*folder))),
            ),
            PendingRequest::Put(at) => {
                self.object_store.read(self.now_ms, id, &owner_record_key(self.objects[at].folder));
                writer.pending_request = Some(PendingRequest::Confirmation(Some(at)));
            }
            PendingRequest::Confirmation(put) => {
                let has_previous = writer
                    .archived_record_count_and_last_object
                    .1
                    .is_none_or(|at| self.object_store.peek(&self.objects[at].key).is_some());
                if !core.is_upload_archived(&record, has_previous) {
                    return;
                }
                if let Some(object) = put.map(|at| &mut self.objects[at]) {
                    object.is_confirmed = true;
                    writer.archived_record_count_and_last_object =
                        (object.first_record_index + object.records.len(), put);
                }
            }
        }
        self.writers[id].ownership_core = Some(core);
    }

    fn folder_listing(&mut self, id: usize, folder: u64, needs_proof: bool) -> FolderListing {
        let listed = self.restorable_objects(folder, &self.writers[id].owner_revision_and_record.1);
        self.writers[id].archived_record_count_and_last_object = self.contiguous_record_prefix(&listed);
        // The nodes may no longer have the records needed for a comparison.
        let can_compare = needs_proof && self.rng.chance_permille(500);
        let (objects, log) = (listed.iter().map(|at| &self.objects[*at]), self.writer_log(id));
        let last = objects.clone().max_by_key(|object| object.last_lsn());
        let prefix_match = match last {
            None => LogPrefixMatch::MatchesVolume,
            Some(last) if can_compare && last.is_part_of_log(log) => LogPrefixMatch::MatchesVolume,
            Some(last) if !can_compare && log.iter().any(|(lsn, _)| *lsn == last.last_lsn().get()) => {
                LogPrefixMatch::Unproven
            }
            Some(_) => LogPrefixMatch::Diverged,
        };
        FolderListing {
            newest_epoch: objects.map(|object| object.epoch).max(),
            end_lsn: last.map_or(Lsn::ZERO, ArchivedObject::last_lsn),
            log_prefix_match: prefix_match,
            has_objects_from_former_owners: self.restorable_objects(folder, &OwnerRecord::default()).len()
                > listed.len(),
        }
    }

    fn owner_record(&self, folder: u64) -> OwnerRecord {
        match self.object_store.peek(&owner_record_key(folder)) {
            Some(StoredValue::Owner(record)) => record.clone(),
            _ => OwnerRecord::default(),
        }
    }

    /// Returns the objects that a restore would read, in log order.
    fn restorable_objects(&self, folder: u64, record: &OwnerRecord) -> Vec<usize> {
        let is_listed = |object: &ArchivedObject| {
            object.folder == folder
                && self.object_store.peek(&object.key).is_some()
                && !record.is_object_fenced(object.epoch, object.last_lsn())
        };
        let mut listed: Vec<_> = (0..self.objects.len()).filter(|at| is_listed(&self.objects[*at])).collect();
        listed.sort_by_key(|at| self.objects[*at].first_record_index);
        listed
    }

    /// Returns how many records the `listed` archive objects hold from the start of the log up to the first gap. Also
    /// returns the object that holds the last of those records.
    fn contiguous_record_prefix(&self, listed: &[usize]) -> (usize, Option<usize>) {
        listed.iter().fold((0, None), |(length, last), at| {
            let ArchivedObject { first_record_index, records, .. } = &self.objects[*at];
            let end = first_record_index + records.len();
            if (*first_record_index..end).contains(&length) { (end, Some(*at)) } else { (length, last) }
        })
    }

    fn check_folders(&self) -> Result<(), String> {
        self.first_owner_by_folder.keys().try_for_each(|folder| {
            let listed = self.restorable_objects(*folder, &self.owner_record(*folder));
            let has_all =
                |cluster: &Cluster| listed.iter().all(|at| self.objects[*at].is_part_of_log(&cluster.log));
            ensure(self.clusters.iter().any(has_all), "a folder mixes two histories")?;
            let is_lost = |(at, object): (usize, &ArchivedObject)| {
                object.folder == *folder && object.is_confirmed && !listed.contains(&at)
            };
            let is_whole =
                self.object_store.rollback_count() > 0 || !self.objects.iter().enumerate().any(is_lost);
            ensure(is_whole, "a confirmed object is void")
        })
    }
}
