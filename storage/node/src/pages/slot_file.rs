//! A page store's file as numbered slots, each with 8 KiB of contents.
//!
//! An encrypted slot has a sector more, for the cipher's trailer. One that does not decrypt reads as zeroes, which no checksum
//! of a store accepts.

use futures_util::future::try_join_all;
use redoubt_crypto::{Cipher, TRAILER_BYTES};
use redoubt_io::{IoBuf, PageDevice, SHIPMENT_BYTES, Stretch, is_bad_sector};
use redoubt_page::PAGE_BYTES;

use super::error::StoreError;
use super::slots::Slot;
use crate::log::block::SECTOR_BYTES;
use crate::unreadable::salvage;

/// The most slots that [`SlotFile::read_many`] takes.
pub(super) const SLOTS_AT_ONCE: usize = SHIPMENT_BYTES / (PAGE_BYTES + SECTOR_BYTES);
const ENCRYPTED_BYTES: usize = PAGE_BYTES + TRAILER_BYTES;

pub(super) struct SlotFile<D> {
    pub device: D,
    pub store_id: u64,
    pub cipher: Option<Cipher>,
}

impl<D: PageDevice> SlotFile<D> {
    /// Makes room for so many slots in all.
    pub async fn grow(&self, count: u32) -> Result<(), StoreError> {
        Ok(self.device.grow(self.offset(Slot::new(count))).await?)
    }

    pub async fn read(&self, slot: Slot) -> Result<Vec<u8>, StoreError> {
        let Stretch { offset, len } = self.stretch(slot)?;
        let (stored, _) = salvage(offset, len, async |at, len| self.device.read_at(at, len).await).await?;
        Ok(self.contents(slot, stored.into_vec()))
    }

    /// Reads by what the device has for peers that are catching up.
    pub async fn read_many(&self, slots: &[Slot]) -> Result<Vec<Vec<u8>>, StoreError> {
        let stretches: Vec<_> = slots.iter().map(|slot| self.stretch(*slot)).collect::<Result<_, _>>()?;
        match self.device.read_stretches(&stretches).await {
            Err(error) if is_bad_sector(&error) => {
                try_join_all(slots.iter().map(|slot| self.read(*slot))).await
            }
            read => Ok(slots.iter().zip(read?).map(|(slot, stored)| self.contents(*slot, stored)).collect()),
        }
    }

    /// Writes neighbouring slots in one go.
    pub async fn write_run(&self, first: Slot, contents: &[&[u8]]) -> Result<(), StoreError> {
        let mut buffer = IoBuf::zeroed(contents.len() * self.slot_bytes());
        for ((contents, out), number) in
            contents.iter().zip(buffer.chunks_exact_mut(self.slot_bytes())).zip(first.get()..)
        {
            out[..PAGE_BYTES].copy_from_slice(contents);
            if let Some(cipher) = &self.cipher {
                cipher.encrypt(self.place(Slot::new(number)).as_flattened(), &mut out[..ENCRYPTED_BYTES]);
            }
        }
        Ok(self.device.write_at(self.offset(first), buffer).await?)
    }

    fn contents(&self, slot: Slot, mut stored: Vec<u8>) -> Vec<u8> {
        if let Some(cipher) = &self.cipher
            && cipher.decrypt(self.place(slot).as_flattened(), &mut stored[..ENCRYPTED_BYTES]).is_err()
        {
            stored.fill(0);
        }
        stored.truncate(PAGE_BYTES);
        stored
    }

    fn place(&self, slot: Slot) -> [[u8; 8]; 2] {
        [self.store_id, slot.get().into()].map(u64::to_le_bytes)
    }

    fn stretch(&self, slot: Slot) -> Result<Stretch, StoreError> {
        let (offset, len) = (self.offset(slot), self.slot_bytes());
        if offset + len as u64 > self.device.len_bytes() {
            return Err(StoreError::Lost("a reference leads past the end of the page file"));
        }
        Ok(Stretch { offset, len })
    }

    fn offset(&self, slot: Slot) -> u64 {
        u64::from(slot.get()) * self.slot_bytes() as u64
    }

    fn slot_bytes(&self) -> usize {
        PAGE_BYTES + self.cipher.map_or(0, |_| SECTOR_BYTES)
    }
}
