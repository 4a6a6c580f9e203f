//! Network addresses.

pub(crate) mod inet;
pub(crate) mod inet_text;
pub(crate) mod macaddr;
