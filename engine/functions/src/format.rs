//! Formatting and parsing by format picture (PostgreSQL's template patterns): `to_char`, `to_number`, `to_date` and
//! `to_timestamp`.

pub(crate) mod datetime;
pub(crate) mod datetime_scan;
pub(crate) mod number;
pub(crate) mod number_picture;
pub(crate) mod number_scan;
pub(crate) mod picture;
