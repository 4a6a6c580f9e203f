//! Control files: small files that are replaced atomically and can be written on a full disk.
//!
//! A file holds two copies of the following, each padded to whole device blocks. Both are replaced together, so neither
//! is older.
//!
//! ```text
//! 0   magic    8 bytes  "RDBTCTL" and the layout's version, 1
//! 8   length   u64      of the payload, little endian
//! 16  checksum u32      CRC-32 (IEEE) of the first 16 bytes and the payload, little endian
//! 20  payload
//! ```

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use super::{create_atomically, sync_parent};

const MAGIC: [u8; 8] = *b"RDBTCTL\x01";
const HEADER_BYTES: usize = 20;
/// Space kept allocated for writing control files on a full disk. Several times the size of the largest control file.
const RESERVED_DISK_BYTES: u64 = 256 * 1024;
const RESERVE_FILE_NAME: &str = ".reserve";

/// Writes the control files of one directory.
#[derive(Debug)]
pub(super) struct ControlFileWriter {
    /// Space that is released for a write when the disk is full. Its lock also serialises writes.
    disk_full_reserve: Mutex<DiskReserveFile>,
}

impl ControlFileWriter {
    /// Allocates the reserve file, which sets aside space for writing control files on a full disk, in `root`. Does not
    /// allocate it if the disk is already full.
    pub(super) fn open(root: &Path) -> io::Result<Self> {
        let mut reserve = DiskReserveFile { path: root.join(RESERVE_FILE_NAME), is_allocated: false };
        match reserve.reserve_again() {
            Err(error) if !is_disk_full(&error) => Err(error),
            _ => Ok(Self { disk_full_reserve: Mutex::new(reserve) }),
        }
    }

    /// Replaces a control file.
    pub(super) fn write(&self, path: &Path, payload: &[u8]) -> io::Result<()> {
        let framed = padded_frame(payload).repeat(2);
        let mut reserve = self.disk_full_reserve.lock().unwrap_or_else(PoisonError::into_inner);
        write_using_reserve_if_full(&mut *reserve, || {
            create_atomically(path, |mut file, _| file.write_all(&framed))
        })
    }
}

/// Reads a control file, or returns `None` if it does not exist. If `may_repair` is set, a damaged copy is repaired from
/// the other one.
pub(super) fn read(path: &Path, may_repair: bool) -> io::Result<Option<Vec<u8>>> {
    let file = match File::options().read(true).write(may_repair).open(path).or_else(|_| File::open(path)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let len_bytes = file.metadata()?.len();
    let half_bytes = len_bytes / 2;
    let (sound, damaged) = match (read_copy(&file, 0, half_bytes), read_copy(&file, half_bytes, half_bytes)) {
        (Ok(payload), Ok(_)) => return Ok(Some(payload)),
        (Ok(payload), Err(_)) => (payload, 1),
        (Err(_), Ok(payload)) => (payload, 0),
        (Err(_), Err(_)) => {
            // Directories of format 2 have one copy, not padded.
            let named = |error: io::Error| {
                io::Error::new(error.kind(), format!("control file {}: {error}", path.display()))
            };
            return read_copy(&file, 0, len_bytes).map(Some).map_err(named);
        }
    };
    // Repair in place. This needs no lock, because a concurrent replacement creates a different file.
    let copy = padded_frame(&sound);
    let mended = file.write_all_at(&copy, damaged * copy.len() as u64).and_then(|()| file.sync_data());
    tracing::warn!(file = %path.display(), is_repaired = mended.is_ok(), "one of two copies was damaged");
    Ok(Some(sound))
}

/// Adds the second, redundant copy of the contents to every control file that has only one copy, anywhere under a
/// directory. The directory must not be in use.
///
/// # Errors
/// When a control file is damaged, or cannot be written.
pub fn add_second_copy_to_control_files(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, kind, mut magic) = (entry.path(), entry.file_type()?, [0; MAGIC.len()]);
        if kind.is_dir() {
            add_second_copy_to_control_files(&path)?;
        } else if kind.is_file()
            && !entry.file_name().as_encoded_bytes().starts_with(b".")
            && File::open(&path)?.read_exact_at(&mut magic, 0).is_ok()
            && magic == MAGIC
            && let Some(payload) = read(&path, true)?
        {
            let (copy, file) = (padded_frame(&payload), File::options().write(true).open(&path)?);
            file.write_all_at(&copy, copy.len() as u64).and_then(|()| file.sync_data())?;
        }
    }
    Ok(())
}

fn read_copy(file: &File, offset: u64, len_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len_bytes as usize];
    file.read_exact_at(&mut bytes, offset)?;
    decode_payload(&bytes)
        .map(<[u8]>::to_vec)
        .map_err(|what| io::Error::new(io::ErrorKind::InvalidData, what))
}

fn padded_frame(payload: &[u8]) -> Vec<u8> {
    let mut bytes = encode_frame(payload);
    bytes.resize(bytes.len().next_multiple_of(crate::IO_ALIGNMENT), 0);
    bytes
}

fn encode_frame(payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + payload.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&(payload.len() as u64).to_le_bytes());
    bytes.extend_from_slice(&checksum(&bytes, payload).to_le_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

fn decode_payload(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let (header, payload) = bytes.split_at_checked(HEADER_BYTES).ok_or("shorter than its header")?;
    if header[..8] != MAGIC {
        return Err("not a control file of a known version");
    }
    let stated = u64::from_le_bytes(header[8..16].try_into().expect("eight bytes"));
    let payload = payload.get(..stated as usize).ok_or("its length does not match its header")?;
    if header[16..] != checksum(&header[..16], payload).to_le_bytes() {
        return Err("checksum mismatch");
    }
    Ok(payload)
}

fn checksum(header: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(payload);
    hasher.finalize()
}

/// Reserved disk space that can be released and allocated again.
trait ReservedDiskSpace {
    fn release(&mut self) -> io::Result<()>;
    fn reserve_again(&mut self) -> io::Result<()>;
}

/// Runs `write`. If the disk is full, releases the space reserved for control files and tries again. That space is
/// reserved again as soon as possible, from the space freed by replacing the old control file.
fn write_using_reserve_if_full(
    reserve: &mut impl ReservedDiskSpace,
    mut write: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let mut result = write();
    if result.as_ref().is_err_and(is_disk_full) {
        reserve.release()?;
        result = write();
    }
    // Only the write's result matters. If the refill fails, it is retried after the next write.
    let _ = reserve.reserve_again();
    result
}

#[derive(Debug)]
struct DiskReserveFile {
    path: PathBuf,
    is_allocated: bool,
}

impl ReservedDiskSpace for DiskReserveFile {
    fn release(&mut self) -> io::Result<()> {
        self.is_allocated = false;
        // Truncate rather than remove, to free the blocks without changing the directory. The flush makes them
        // available immediately on file systems where freed blocks wait for the journal.
        let file = File::options().write(true).create(true).truncate(true).open(&self.path)?;
        file.sync_all()
    }

    fn reserve_again(&mut self) -> io::Result<()> {
        if self.is_allocated {
            return Ok(());
        }
        if !fs::metadata(&self.path).is_ok_and(|found| found.len() == RESERVED_DISK_BYTES) {
            let file = File::options().write(true).create(true).truncate(true).open(&self.path)?;
            // Write the bytes instead of only allocating them, because some file systems overcommit space.
            let filled =
                (&file).write_all(&vec![0; RESERVED_DISK_BYTES as usize]).and_then(|()| file.sync_all());
            if let Err(error) = filled {
                // A partial reserve would never be used as one, and would only waste space.
                let _ = file.set_len(0);
                return Err(error);
            }
            sync_parent(&self.path)?;
        }
        self.is_allocated = true;
        Ok(())
    }
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mock disk with `free_bytes` free. A write needs 10 bytes and the reserve 20.
    struct MockDisk {
        free_bytes: u64,
        reserve_bytes: u64,
    }

    impl ReservedDiskSpace for MockDisk {
        fn release(&mut self) -> io::Result<()> {
            self.free_bytes += std::mem::take(&mut self.reserve_bytes);
            Ok(())
        }

        fn reserve_again(&mut self) -> io::Result<()> {
            if self.reserve_bytes == 0 && self.free_bytes < 20 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.free_bytes -= 20 - self.reserve_bytes;
            self.reserve_bytes = 20;
            Ok(())
        }
    }

    #[test]
    fn a_write_to_a_full_disk_uses_the_reserved_space() {
        let check = |free_bytes: u64, reserve_bytes: u64, expected: Option<(u64, u64)>| {
            let disk = std::cell::RefCell::new(MockDisk { free_bytes, reserve_bytes });
            struct SharedMockDisk<'a>(&'a std::cell::RefCell<MockDisk>);
            impl ReservedDiskSpace for SharedMockDisk<'_> {
                fn release(&mut self) -> io::Result<()> {
                    self.0.borrow_mut().release()
                }
                fn reserve_again(&mut self) -> io::Result<()> {
                    self.0.borrow_mut().reserve_again()
                }
            }
            let result = write_using_reserve_if_full(&mut SharedMockDisk(&disk), || {
                let mut disk = disk.borrow_mut();
                disk.free_bytes = disk.free_bytes.checked_sub(10).ok_or(io::ErrorKind::StorageFull)?;
                Ok(())
            });
            let disk = disk.into_inner();
            assert_eq!(result.ok().map(|()| (disk.free_bytes, disk.reserve_bytes)), expected);
        };
        check(100, 20, Some((90, 20)));
        check(5, 20, Some((15, 0)));
        check(15, 0, Some((5, 0)));
        check(5, 0, None);
        check(30, 0, Some((0, 20)));
    }

    #[test]
    fn a_damaged_control_file_is_an_error() {
        let sound = encode_frame(b"epoch 7");
        assert_eq!(decode_payload(&sound), Ok(&b"epoch 7"[..]));
        for bit in 0..sound.len() * 8 {
            let mut damaged = sound.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_payload(&damaged).is_err(), "bit {bit}");
        }
        for len in 0..sound.len() {
            assert!(decode_payload(&sound[..len]).is_err(), "{len} bytes");
        }
        assert_eq!(decode_payload(&encode_frame(b"")), Ok(&b""[..]));
    }
}
