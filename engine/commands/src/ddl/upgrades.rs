//! Bringing the objects of older releases and versions up to date.

pub(crate) mod bind_texts;
pub(crate) mod major_upgrade;
pub mod older_formats;
