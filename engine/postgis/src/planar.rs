//! Declarations.

use redoubt_extensions::definition::Definition;

pub(crate) fn define(_: &mut Definition) {}
