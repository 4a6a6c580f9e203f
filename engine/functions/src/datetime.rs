//! Dates, times, timestamps and intervals.

pub(crate) mod calendar;
pub(crate) mod compare;
pub(crate) mod date;
pub(crate) mod date_ops;
pub(crate) mod decode;
pub(crate) mod fields;
pub(crate) mod format;
mod infinity;
pub(crate) mod interval;
pub(crate) mod interval_ops;
pub(crate) mod interval_parse;
mod iso;
pub(crate) mod number;
pub(crate) mod relative;
pub(crate) mod scan;
pub mod timestamp;
pub(crate) mod timestamp_ops;
pub(crate) mod zone;
