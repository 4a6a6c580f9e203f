//! Temporary files that last only as long as the process. When encryption is enabled, each has its own key, which is
//! never stored.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use crate::cipher::{Cipher, TRAILER_BYTES};
use crate::master::is_encryption_enabled;

/// A file of numbered blocks. A block is read with the length that it was written with; a hole reads as zeroes.
#[derive(Debug)]
pub struct ScratchFile {
    file: File,
    cipher: Option<Cipher>,
    stride_bytes: u64,
}

impl ScratchFile {
    /// Wraps a file for storing blocks of up to `block_bytes`.
    pub fn new(file: File, block_bytes: usize) -> Self {
        Self::with_cipher(file, block_bytes, is_encryption_enabled().then(Cipher::random))
    }

    /// Like `new`, but with an explicit cipher instead of one chosen from the environment.
    pub fn with_cipher(file: File, block_bytes: usize, cipher: Option<Cipher>) -> Self {
        Self { file, cipher, stride_bytes: (block_bytes + cipher.map_or(0, |_| TRAILER_BYTES)) as u64 }
    }

    /// Writes a block.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self, block: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = block * self.stride_bytes;
        let Some(cipher) = &self.cipher else { return self.file.write_all_at(bytes, offset) };
        let mut stored = [bytes, &[0; TRAILER_BYTES]].concat();
        cipher.encrypt(&block.to_le_bytes(), &mut stored);
        self.file.write_all_at(&stored, offset)
    }

    /// Reads a block.
    ///
    /// # Errors
    /// When the file cannot be read; `InvalidData` when an encrypted block is damaged.
    pub fn read(&self, block: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.read_block_with(block, bytes, File::read_exact_at)
    }

    /// Reads a block using `read`, a function that fills a buffer from a file offset.
    ///
    /// # Errors
    /// As [`ScratchFile::read`].
    pub fn read_block_with(
        &self,
        block: u64,
        bytes: &mut [u8],
        read: impl FnOnce(&File, &mut [u8], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let offset = block * self.stride_bytes;
        let Some(cipher) = &self.cipher else { return read(&self.file, bytes, offset) };
        let mut stored = vec![0; bytes.len() + TRAILER_BYTES];
        read(&self.file, &mut stored, offset)?;
        if stored.iter().any(|byte| *byte != 0) {
            cipher
                .decrypt(&block.to_le_bytes(), &mut stored)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
        bytes.copy_from_slice(&stored[..bytes.len()]);
        Ok(())
    }

    /// Truncates the file, releasing all its space.
    ///
    /// # Errors
    /// When the file cannot be truncated.
    pub fn clear(&self) -> io::Result<()> {
        self.file.set_len(0)
    }
}
