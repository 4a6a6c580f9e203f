//! The `autoinc` and `moddatetime` extensions. Their trigger functions are implemented in
//! `engine/routines/src/routine/library_triggers.rs`.

use crate::Extension;

pub(crate) const AUTOINC: Extension = Extension {
    name: "autoinc",
    version: "1.0",
    comment: "a trigger that fills columns from sequences",
    trusted: false,
    define_objects: |x| {
        x.declare_function("autoinc() trigger", None).volatile();
    },
};

pub(crate) const MODDATETIME: Extension = Extension {
    name: "moddatetime",
    version: "1.0",
    comment: "a trigger that notes when a row was changed",
    trusted: false,
    define_objects: |x| {
        x.declare_function("moddatetime() trigger", None).volatile();
    },
};
