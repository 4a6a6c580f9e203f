//! The two kinds of operator class that extensions are indexed by. Both may say yes too often: rows are tested again.

use redoubt_error::{PgError, code};
use redoubt_functions::extension::{ExtensionType, TypeIo};

pub(crate) use redoubt_functions::{bounds, terms};

/// The code of all types that only stand for the keys of operator classes.
pub(crate) static KEY: ExtensionType = ExtensionType {
    name: "index key",
    io: TypeIo {
        input: |_, _, _| Err(no_values()),
        output: |_, _, _| Err(no_values()),
        recv: |_, _, _| Err(no_values()),
        send: |_, _, _| Err(no_values()),
    },
    subscript: None,
    to_json: None,
};

fn no_values() -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, "the key type of an operator class has no values")
}
