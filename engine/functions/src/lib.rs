//! PostgreSQL types and functions: values, descriptors, formats, comparison, keys, and the table of built-in functions
//! by `pg_proc.prosrc`.
//!
//! This crate has no dependency on plans, pages or sessions. Functions access the session and the catalog through
//! [`Env`]. They have two callers: the row executor, one row at a time, and the columnar kernels.

pub mod aggregate;
mod args;
mod array;
mod bit;
mod boolean;
pub mod brin;
pub mod by_name;
mod bytea;
mod catalog_types;
pub mod collation;
pub mod compare;
mod composite;
mod composite_upgrade;
mod cross_type_bounds;
mod datetime;
mod datum;
mod descriptor;
mod enum_ops;
mod env;
pub mod extension;
mod float;
mod format;
mod geometry;
mod gin;
mod gist;
mod hash;
mod integer;
pub mod io;
mod json;
mod jsonb;
mod jsonpath;
pub mod key;
pub mod limits;
pub mod locale;
pub mod memory;
mod money;
mod network;
pub mod numeric;
mod plain_env;
pub mod random;
mod range;
mod read_as;
mod reg;
mod regex;
mod registry;
mod series;
mod set_returning;
mod snapshot_values;
pub mod sql_json;
mod system_types;
pub mod text;
pub mod text_search;
pub mod timezone;
pub mod types;
mod uuid_time;
pub mod xml;

pub use aggregate::{AggState, CombineFn, FinalFn, InternalState, TransFn};
pub use array::fixed::{assign_fixed_element, fixed_length_array_element};
pub use array::ops::{assign_element, assign_slice, slice};
pub use boolean::parse_bool;
pub use composite::{ArrayValue, Dimension, MAX_ARRAY_SIZE, MAX_DIMENSIONS, RecordValue, element_count};
pub use cross_type_bounds::{cross_type_search_bounds, has_cross_type_bounds};
pub use datetime::relative::detect_relative_times;
pub use datetime::timestamp;
pub use datum::{BitString, Datum, EnumValue, Interval, TableValue, TidValue, TimeTz, ToastPointer};
pub use descriptor::{Attribute, TupleDesc};
pub use env::{
    ByteaOutput, CallContext, DateFormat, DateOrder, Env, IntervalStyle, RegKind, RelationUse, Settings,
};
pub use geometry::{Geometry, Point};
pub use gin::{GinClass, GinQuery, gin_class};
pub use gist::{DISTANCE_STRATEGY, GistClass, InsertPenalty, bounds, curve, gist_class, terms};
pub use hash::{hash_float, hash_words};
pub use io::functions::type_of_io_function;
pub use jsonb::assign::assign_jsonb;
pub use jsonb::{Jsonb, JsonbRef, JsonbValue};
pub use jsonpath::JsonPath;
pub use network::inet::Inet;
pub use plain_env::PlainEnv;
pub use range::{Bound, CANONICAL_FUNCTION_OIDS, RangeType, RangeValue, Span, builtin_range};
pub use read_as::ReadConversion;
pub use redoubt_interrupts as interrupts;
pub use reg::reg_not_found_error;
pub use registry::{ScalarFn, builtin_names, find_builtin_by_prosrc};
pub use set_returning::{Rows, SrfFn, builtin_srf};
pub use snapshot_values::SnapshotValue;
pub use text::conversion::{Converter, Encoding};
pub use text::quote::{quote_identifier, quote_literal};
pub use text_search::tsquery::TsQuery;
pub use text_search::tsvector::TsVector;
pub use types::info::{
    TypeInfo, TypeRef, builtin_array_type, builtin_type, builtin_type_by_name, builtin_types, is_string_type,
};

pub use types::modifiers::modifier_text;
pub use types::name::{builtin_type_name, has_standard_name, type_name};

/// An object identifier, as in PostgreSQL's catalogs.
pub type Oid = u32;
