//! Upgrades objects created by older releases or major versions.

pub(crate) mod bind_texts;
mod format_7;
pub(crate) mod major_upgrade;
pub mod older_formats;
pub mod unrestorable;
