//! A reference model of a page as a list of items without offsets. Every operation must have the same effect on it as
//! on a real page.

use redoubt_page::{ApplyError, Op, PAGE_BYTES, PAGE_HEADER_BYTES, Page, PatchTarget, SLOT_BYTES};

/// A page's logical contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    pub kind: Option<u8>,
    pub special: Vec<u8>,
    pub slots: Vec<Option<Vec<u8>>>,
}

/// Why the model rejects an operation. It mirrors `ApplyError` without the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelError {
    NotInitialised,
    NoSuchSlot,
    SlotUnused,
    SlotInUse,
    NoSpace,
    PatchOutOfBounds,
}

impl ModelError {
    pub fn from_apply_error(error: &ApplyError) -> Self {
        match error {
            ApplyError::NotInitialised => Self::NotInitialised,
            ApplyError::NoSuchSlot { .. } => Self::NoSuchSlot,
            ApplyError::SlotUnused(_) => Self::SlotUnused,
            ApplyError::SlotInUse(_) => Self::SlotInUse,
            ApplyError::NoSpace { .. } => Self::NoSpace,
            ApplyError::PatchOutOfBounds { .. } => Self::PatchOutOfBounds,
            other => panic!("not expected of a sound page: {other}"),
        }
    }
}

impl Model {
    pub fn from_page(page: &Page) -> Self {
        let slots = (0..page.slot_count()).map(|slot| page.item(slot).map(<[u8]>::to_vec)).collect();
        Self {
            kind: page.is_initialised().then(|| page.kind().get()),
            special: page.special().to_vec(),
            slots,
        }
    }

    /// The number of bytes not used by any item, slot, header or special area.
    pub fn free_bytes(&self) -> usize {
        let items: usize = self.slots.iter().flatten().map(Vec::len).sum();
        PAGE_BYTES - PAGE_HEADER_BYTES - self.special.len() - self.slots.len() * SLOT_BYTES - items
    }

    pub fn apply(&mut self, op: &Op<'_>) -> Result<(), ModelError> {
        match *op {
            Op::Initialise { kind, special } => {
                *self = Self { kind: Some(kind.get()), special: special.to_vec(), slots: Vec::new() };
                return Ok(());
            }
            Op::FullImage { bytes } => {
                *self = Self::from_page(&Page::from_slice(bytes).expect("an image has a page's length"));
                return Ok(());
            }
            _ => {}
        }
        if self.kind.is_none() {
            return Err(ModelError::NotInitialised);
        }
        match *op {
            Op::InsertItem { slot, bytes, shifts_slots } => {
                self.insert(usize::from(slot), bytes, shifts_slots)?
            }
            Op::ReplaceItem { slot, bytes } => {
                let old_len = self.item(slot)?.len();
                if bytes.len() > old_len + self.free_bytes() {
                    return Err(ModelError::NoSpace);
                }
                *self.item(slot)? = bytes.to_vec();
            }
            Op::DeleteItem { slot, shifts_slots: shift } => {
                self.item(slot)?;
                if shift {
                    self.slots.remove(usize::from(slot));
                } else {
                    self.slots[usize::from(slot)] = None;
                }
            }
            Op::PatchBytes { target, offset, bytes } => {
                let target = match target {
                    PatchTarget::Slot(slot) => self.item(slot)?,
                    PatchTarget::Special => &mut self.special,
                };
                let start = usize::from(offset);
                target
                    .get_mut(start..start + bytes.len())
                    .ok_or(ModelError::PatchOutOfBounds)?
                    .copy_from_slice(bytes);
            }
            Op::TruncateItems { from_slot } => {
                if usize::from(from_slot) > self.slots.len() {
                    return Err(ModelError::NoSuchSlot);
                }
                self.slots.truncate(usize::from(from_slot));
            }
            Op::Compact => {}
            Op::Discard | Op::CopyItem { .. } | Op::CompressedImage { .. } => {
                unreachable!("they have tests of their own")
            }
            Op::Initialise { .. } | Op::FullImage { .. } => unreachable!("handled above"),
        }
        while matches!(self.slots.last(), Some(None)) {
            self.slots.pop();
        }
        Ok(())
    }

    fn insert(&mut self, slot: usize, bytes: &[u8], shift: bool) -> Result<(), ModelError> {
        if slot > self.slots.len() {
            return Err(ModelError::NoSuchSlot);
        }
        let reuse = !shift && slot < self.slots.len();
        if reuse && self.slots[slot].is_some() {
            return Err(ModelError::SlotInUse);
        }
        if bytes.len() + if reuse { 0 } else { SLOT_BYTES } > self.free_bytes() {
            return Err(ModelError::NoSpace);
        }
        if reuse {
            self.slots[slot] = Some(bytes.to_vec());
        } else {
            self.slots.insert(slot, Some(bytes.to_vec()));
        }
        Ok(())
    }

    fn item(&mut self, slot: u16) -> Result<&mut Vec<u8>, ModelError> {
        let item = self.slots.get_mut(usize::from(slot)).ok_or(ModelError::NoSuchSlot)?;
        item.as_mut().ok_or(ModelError::SlotUnused)
    }
}
