//! In-memory storage that simulates crashes: data that was not flushed when the machine is killed may be lost, kept or
//! torn.
//!
//! It models the kernel and the device itself, not a defensive wrapper around them, and guarantees no more than they
//! do:
//!
//! - A flush covers the writes that completed before it began, even if it takes long (see
//!   [`CrashSimStorage::pause_flushes`]).
//! - For every unflushed 512-byte sector, a kill uses its seed to pick any version written since the last flush, the
//!   previously flushed version, or a mixture of two consecutive versions torn inside the sector.
//! - After a failed flush, the next flush succeeds and reads still return the written data, but that data is lost at
//!   the next kill (Rebello and others, "Can Applications Recover from fsync Failures?", USENIX ATC 2020). A portable
//!   file would reject further operations; here, code that continues loses acknowledged data, which a test can detect.

mod image;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_channel::oneshot;

use image::SimulatedFile;
use image::SplitMix64;
use redoubt_io::{IoBuf, LogDevice, PageDevice, Storage, check_name};

/// The kind of file operation to fail once with EIO. See [`CrashSimStorage::inject_fault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// A write fails. The first half of its bytes is still written, unless the target is a control file, which stays
    /// unchanged.
    Write,
    /// A flush fails. Its data is lost, although the file appears clean afterwards.
    Flush,
    /// A read fails.
    Read,
}

/// The storage of one simulated machine. Clones share it. It survives a simulated crash ([`CrashSimStorage::kill`]),
/// but its open files do not.
#[derive(Clone, Debug, Default)]
pub struct CrashSimStorage {
    disk: Arc<Mutex<Disk>>,
}

/// An open log of a [`CrashSimStorage`]. Clones share it.
#[derive(Clone, Debug)]
pub struct CrashSimLog(FileHandle);

/// An open page file of a [`CrashSimStorage`]. Clones share it.
#[derive(Clone, Debug)]
pub struct CrashSimPages(FileHandle);

impl CrashSimStorage {
    /// Creates an empty storage with unlimited capacity.
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a crash. Open devices fail from now on, and operations in progress never succeed. `seed` determines
    /// what remains of unflushed data, and whether a control file being replaced has its old or new contents. Injected
    /// faults and paused flushes are cleared; the capacity limit stays.
    pub fn kill(&self, seed: u64) {
        self.disk().kill(seed);
    }

    /// Makes the next operation of this kind on this file fail.
    pub fn inject_fault(&self, name: &str, fault: Fault) {
        self.disk().faults.insert((name.to_owned(), fault));
    }

    /// Simulates a bad sector: every read that includes this byte fails with EIO until the byte is rewritten. The fault
    /// persists across a simulated crash.
    pub fn inject_bad_sector(&self, name: &str, offset: u64) {
        self.disk().bad_sectors.push((name.to_owned(), offset));
    }

    /// Limits the total size of logs and page files; control files use reserved space. A limit below the current usage
    /// only prevents growth.
    pub fn set_capacity_bytes(&self, capacity_bytes: Option<u64>) {
        self.disk().capacity_bytes = capacity_bytes;
    }

    /// Makes the disk full for logs once it has this many log files. Page files can still grow, as they can into a real
    /// disk's reserve.
    pub fn set_max_log_files(&self, count: Option<usize>) {
        self.disk().max_log_files = count;
    }

    /// Pauses flushes and control file writes: they start, but do not complete until they are resumed.
    pub fn pause_flushes(&self) {
        self.disk().are_flushes_paused = true;
    }

    /// Returns the number of flushes and control file writes that are paused.
    pub fn paused_flush_count(&self) -> usize {
        self.disk().paused_flushes.len()
    }

    /// Completes the paused operations in the order in which they started, and stops pausing new ones.
    pub fn resume_flushes(&self) {
        let mut disk = self.disk();
        disk.are_flushes_paused = false;
        let held = std::mem::take(&mut disk.paused_flushes);
        let done: Vec<_> =
            held.into_iter().map(|(change, sender)| (disk.make_durable(change), sender)).collect();
        // Sending wakes tasks, which may re-enter this storage on the same thread.
        drop(disk);
        for (result, sender) in done {
            let _ = sender.send(result);
        }
    }

    /// Silently overwrites stored bytes, to simulate bit rot or a misdirected write.
    ///
    /// # Panics
    /// When there is no such log or page file, or the range lies outside it.
    pub fn damage(&self, name: &str, offset: u64, bytes: &[u8]) {
        let mut disk = self.disk();
        let Some(&DirectoryEntry::File(id)) = disk.names.get(name) else {
            panic!("no file {name:?} to damage")
        };
        disk.files.get_mut(&id).expect("a named file has an image").damage(offset, bytes);
    }

    /// Returns the contents that a log or page file would have after losing all unflushed data, or `None` if the file
    /// does not exist.
    pub fn durable_contents(&self, name: &str) -> Option<Vec<u8>> {
        let disk = self.disk();
        match disk.names.get(name) {
            Some(DirectoryEntry::File(id)) => disk.files.get(id).map(SimulatedFile::copy_durable_contents),
            _ => None,
        }
    }

    /// How many flushes of logs and page files have succeeded so far.
    pub fn flush_count(&self) -> u64 {
        self.disk().flush_count
    }

    /// Returns the total length of logs and page files, excluding holes.
    pub fn used_bytes(&self) -> u64 {
        self.disk().used_bytes()
    }

    /// The bytes written to logs and page files so far.
    pub fn written_bytes(&self) -> u64 {
        self.disk().written_bytes
    }

    /// The bytes read from logs and page files so far.
    pub fn read_bytes(&self) -> u64 {
        self.disk().read_bytes_by_file.values().sum()
    }

    /// The bytes read from one log or page file so far.
    pub fn read_bytes_of(&self, name: &str) -> u64 {
        self.disk().read_bytes_by_file.get(name).copied().unwrap_or(0)
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        // Poisoning can be ignored: a test that panics while holding the lock fails anyway.
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn open(&self, name: &str, new_len_bytes: u64) -> io::Result<FileHandle> {
        check_name(name)?;
        let mut disk = self.disk();
        let file_id = match disk.names.get(name) {
            Some(DirectoryEntry::File(id)) => *id,
            Some(DirectoryEntry::Control(_)) => return Err(wrong_kind_error(name)),
            None => disk.create_file(name, new_len_bytes)?,
        };
        Ok(FileHandle { storage: self.clone(), file_id, boot_number: disk.boot_number })
    }

    /// Starts a flush or control file write. If flushes are paused, waits until they are resumed.
    async fn run_sync_when_unpaused(
        &self,
        begin: impl FnOnce(&mut Disk) -> io::Result<PendingSync>,
    ) -> io::Result<()> {
        let receiver = {
            let mut disk = self.disk();
            let change = begin(&mut disk)?;
            if !disk.are_flushes_paused {
                return disk.make_durable(change);
            }
            let (sender, receiver) = oneshot::channel();
            disk.paused_flushes.push((change, sender));
            receiver
        };
        receiver.await.unwrap_or_else(|_| Err(killed_error()))
    }
}

impl Storage for CrashSimStorage {
    type Log = CrashSimLog;
    type Pages = CrashSimPages;

    async fn open_log(&self, name: &str, len_bytes: u64) -> io::Result<CrashSimLog> {
        self.open(name, len_bytes).map(CrashSimLog)
    }

    async fn open_pages(&self, name: &str) -> io::Result<CrashSimPages> {
        self.open(name, 0).map(CrashSimPages)
    }

    async fn write_control(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        check_name(name)?;
        self.run_sync_when_unpaused(|disk| {
            if matches!(disk.names.get(name), Some(DirectoryEntry::File(_))) {
                return Err(wrong_kind_error(name));
            }
            disk.fail_if_fault_injected(name, Fault::Write)?;
            Ok(PendingSync::Control { name: name.to_owned(), bytes: bytes.to_vec() })
        })
        .await
    }

    async fn read_control(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        check_name(name)?;
        let mut disk = self.disk();
        disk.fail_if_fault_injected(name, Fault::Read)?;
        match disk.names.get(name) {
            None => Ok(None),
            Some(DirectoryEntry::Control(bytes)) => Ok(Some(bytes.clone())),
            Some(DirectoryEntry::File(_)) => Err(wrong_kind_error(name)),
        }
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        check_name(name)?;
        self.disk().names.remove(name);
        Ok(())
    }

    async fn list_names(&self) -> io::Result<Vec<String>> {
        Ok(self.disk().names.keys().cloned().collect())
    }
}

impl LogDevice for CrashSimLog {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.0.write(offset, &bytes)
    }

    async fn flush(&self) -> io::Result<()> {
        self.0.flush().await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        self.0.read(offset, len)
    }

    fn len_bytes(&self) -> u64 {
        self.0.len_bytes()
    }
}

impl PageDevice for CrashSimPages {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.0.write(offset, &bytes)
    }

    async fn flush(&self) -> io::Result<()> {
        self.0.flush().await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        self.0.read(offset, len)
    }

    async fn grow(&self, len_bytes: u64) -> io::Result<()> {
        self.0.grow(len_bytes)
    }

    async fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        self.0.punch_hole(offset, len)
    }

    async fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.0.fill_hole(offset, len)
    }

    fn len_bytes(&self) -> u64 {
        self.0.len_bytes()
    }
}

/// An open file, valid only until the next simulated crash.
#[derive(Clone, Debug)]
struct FileHandle {
    storage: CrashSimStorage,
    file_id: u64,
    boot_number: u64,
}

impl FileHandle {
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with_fault(Fault::Write, |disk, id, fault| {
            disk.fill_hole(id, offset, bytes.len() as u64)?;
            disk.written_bytes += bytes.len() as u64;
            let at = disk.next_logical_time();
            let image = disk.file_mut(id);
            if !image.contains(offset, bytes.len()) {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, "write beyond the end"));
            }
            let written = if fault.is_err() { bytes.len() / 2 } else { bytes.len() };
            image.write(at, offset, &bytes[..written]);
            let (name, range) = (disk.files[&id].name(), offset..offset + written as u64);
            disk.bad_sectors.retain(|(file, at)| file != name || !range.contains(at));
            fault
        })
    }

    async fn flush(&self) -> io::Result<()> {
        let begin = |disk: &mut Disk| {
            disk.check_boot_number(self.boot_number)?;
            let (file_id, up_to) = (self.file_id, disk.next_logical_time());
            let name = disk.file_mut(file_id).name().to_owned();
            if let Err(error) = disk.fail_if_fault_injected(&name, Fault::Flush) {
                disk.file_mut(file_id).lose_unflushed();
                return Err(error);
            }
            Ok(PendingSync::Flush { file_id, up_to })
        };
        self.storage.run_sync_when_unpaused(begin).await
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        self.with_fault(Fault::Read, |disk, id, fault| {
            fault?;
            let (name, range) = (disk.files[&id].name(), offset..offset.saturating_add(len as u64));
            if disk.bad_sectors.iter().any(|(file, at)| file == name && range.contains(at)) {
                return Err(rustix::io::Errno::IO.into());
            }
            *disk.read_bytes_by_file.entry(name.to_owned()).or_default() += len as u64;
            let bytes = disk.file_mut(id).read(offset, len);
            bytes
                .map(IoBuf::from_slice)
                .ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "read beyond the end"))
        })
    }

    fn grow(&self, len_bytes: u64) -> io::Result<()> {
        self.with_fault(Fault::Write, |disk, id, fault| {
            fault?;
            let at = disk.next_logical_time();
            let added_bytes = len_bytes.saturating_sub(disk.file_mut(id).len_bytes());
            disk.check_capacity(added_bytes)?;
            if added_bytes > 0 {
                disk.file_mut(id).grow(at, len_bytes);
            }
            Ok(())
        })
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        self.with_fault(Fault::Write, |disk, id, fault| {
            let at = disk.next_logical_time();
            fault.map(|()| disk.file_mut(id).punch_hole(at, offset, len)).map(|()| true)
        })
    }

    fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.with_fault(Fault::Write, |disk, id, fault| fault.and_then(|()| disk.fill_hole(id, offset, len)))
    }

    fn len_bytes(&self) -> u64 {
        self.storage.disk().files.get(&self.file_id).map_or(0, SimulatedFile::len_bytes)
    }

    /// Runs an operation on this file. If a fault of this kind was injected, the operation is passed that fault as an
    /// error.
    fn with_fault<T>(
        &self,
        fault: Fault,
        operate: impl FnOnce(&mut Disk, u64, io::Result<()>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut disk = self.storage.disk();
        disk.check_boot_number(self.boot_number)?;
        let name = disk.file_mut(self.file_id).name().to_owned();
        let fault = disk.fail_if_fault_injected(&name, fault);
        operate(&mut disk, self.file_id, fault)
    }
}

#[derive(Debug)]
enum DirectoryEntry {
    File(u64),
    Control(Vec<u8>),
}

/// A flush or control file write that has started but is not durable yet.
#[derive(Debug)]
enum PendingSync {
    Flush { file_id: u64, up_to: u64 },
    Control { name: String, bytes: Vec<u8> },
}

#[derive(Debug, Default)]
struct Disk {
    names: BTreeMap<String, DirectoryEntry>,
    /// The files' contents, by ID rather than by name, because a removed file stays usable through open handles until
    /// the next simulated crash.
    files: BTreeMap<u64, SimulatedFile>,
    next_file_id: u64,
    /// The number of simulated crashes so far.
    boot_number: u64,
    /// A logical clock that orders writes and flushes.
    logical_time: u64,
    capacity_bytes: Option<u64>,
    max_log_files: Option<usize>,
    faults: BTreeSet<(String, Fault)>,
    bad_sectors: Vec<(String, u64)>,
    are_flushes_paused: bool,
    paused_flushes: Vec<(PendingSync, oneshot::Sender<io::Result<()>>)>,
    flush_count: u64,
    written_bytes: u64,
    read_bytes_by_file: BTreeMap<String, u64>,
}

impl Disk {
    fn next_logical_time(&mut self) -> u64 {
        self.logical_time += 1;
        self.logical_time
    }

    fn file_mut(&mut self, id: u64) -> &mut SimulatedFile {
        self.files.get_mut(&id).expect("a handle of this boot has an image")
    }

    fn check_boot_number(&self, boot: u64) -> io::Result<()> {
        if boot == self.boot_number { Ok(()) } else { Err(killed_error()) }
    }

    fn fail_if_fault_injected(&mut self, name: &str, fault: Fault) -> io::Result<()> {
        if self.faults.is_empty() || !self.faults.remove(&(name.to_owned(), fault)) {
            return Ok(());
        }
        Err(io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error()))
    }

    fn fill_hole(&mut self, id: u64, offset: u64, len: u64) -> io::Result<()> {
        self.check_capacity(self.files[&id].hole_bytes(offset, len))?;
        self.file_mut(id).fill_hole(offset, len);
        Ok(())
    }

    fn used_bytes(&self) -> u64 {
        let named = self.names.values().filter_map(|entry| match entry {
            DirectoryEntry::File(id) => self.files.get(id).map(SimulatedFile::used_bytes),
            DirectoryEntry::Control(_) => None,
        });
        named.sum()
    }

    fn check_capacity(&self, added_bytes: u64) -> io::Result<()> {
        let needed_bytes = || self.used_bytes().saturating_add(added_bytes);
        if added_bytes > 0
            && self.capacity_bytes.is_some_and(|capacity_bytes| needed_bytes() > capacity_bytes)
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn create_file(&mut self, name: &str, len_bytes: u64) -> io::Result<u64> {
        self.check_capacity(len_bytes)?;
        let log_files = || self.names.keys().filter(|name| name.starts_with("log/")).count();
        if name.starts_with("log/") && self.max_log_files.is_some_and(|max| log_files() >= max) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.next_file_id += 1;
        self.files.insert(self.next_file_id, SimulatedFile::new(name, len_bytes));
        self.names.insert(name.to_owned(), DirectoryEntry::File(self.next_file_id));
        Ok(self.next_file_id)
    }

    fn make_durable(&mut self, change: PendingSync) -> io::Result<()> {
        match change {
            PendingSync::Flush { file_id, up_to } => {
                self.file_mut(file_id).flush(up_to);
                self.flush_count += 1;
            }
            PendingSync::Control { name, bytes } => {
                self.names.insert(name, DirectoryEntry::Control(bytes));
            }
        }
        Ok(())
    }

    fn kill(&mut self, seed: u64) {
        let mut random = SplitMix64::new(seed);
        self.boot_number += 1;
        // Dropping the senders fails the operations in progress.
        for (change, _) in std::mem::take(&mut self.paused_flushes) {
            if matches!(change, PendingSync::Control { .. }) && random.next_below(2) == 0 {
                let _ = self.make_durable(change);
            }
        }
        let named: BTreeSet<u64> = self
            .names
            .values()
            .filter_map(|entry| if let DirectoryEntry::File(id) = entry { Some(*id) } else { None })
            .collect();
        self.files.retain(|id, _| named.contains(id));
        let now = self.logical_time;
        self.files.values_mut().for_each(|image| image.simulate_crash(&mut random, now));
        self.faults.clear();
        self.are_flushes_paused = false;
    }
}

fn killed_error() -> io::Error {
    io::Error::other("the machine was killed")
}

fn wrong_kind_error(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is a file of another kind"))
}
