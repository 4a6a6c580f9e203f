//! Support for the two kinds of operator class that index extension types. One kind stores lower and upper bounds, and
//! the other a value's searchable parts (terms). Both may return false positives, so rows are rechecked.

use redoubt_error::{PgError, code};
use redoubt_functions::extension::{ExtensionType, TypeIo};

pub(crate) use redoubt_functions::{bounds, terms};

/// The implementation shared by the placeholder types that the catalogs show as the key types of operator classes.
/// These types have no values.
pub(crate) static PLACEHOLDER_KEY_TYPE: ExtensionType = ExtensionType {
    name: "index key",
    io: TypeIo {
        input: |_, _, _| Err(no_values_error()),
        output: |_, _, _| Err(no_values_error()),
        recv: |_, _, _| Err(no_values_error()),
        send: |_, _, _| Err(no_values_error()),
    },
    subscript_handler: None,
    to_json: None,
};

fn no_values_error() -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, "the key type of an operator class has no values")
}
