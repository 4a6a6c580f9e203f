//! Upgrades objects created by older releases or major versions.

pub(crate) mod bind_texts;
pub(crate) mod major_upgrade;
pub mod older_formats;
