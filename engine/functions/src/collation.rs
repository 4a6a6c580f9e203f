//! Collations: string ordering, equality and case conversion.
//!
//! The modules `compare`, `hash` and `key` order by code point only. Under a [`Collator`] they are given the *collated
//! form* of a value, in which each string is replaced by its sort key. `C` and `C.UTF-8` have no collator and need no
//! such conversion.

mod case;
mod collator;
mod glibc;
mod locale;
mod nested_domains;
pub(crate) mod ops;
pub(crate) mod search;

pub use collator::{Collator, CollatorVersion};
pub use locale::{builtin_locale, language_tag, split_libc_version, without_icu_version};
pub(crate) use nested_domains::type_for_hashing;
pub use nested_domains::{nests_bpchar_or_oidvector_domain, normalize_nested_domains};
pub use ops::{greatest, least, to_sort_key_form};

use crate::text::trim_bpchar_padding;
use crate::text::unicode::CtypeRules;
use crate::{ArrayValue, CallContext, Datum, Env, Oid, RecordValue, TupleDesc, compare, key, types};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::is_built_in;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Ordering;

/// The version of Unicode that ICU's sort keys cover.
pub(crate) const ICU_UNICODE_VERSION: &str = "18.0";
/// The collation version of the provider `builtin`, which sorts by code point.
const BUILTIN_PROVIDER_VERSION: &str = "1";
/// `pg_collation.oid` of the database's collation.
pub const DEFAULT_OID: Oid = 100;
/// `pg_collation.oid` of `"C"`.
pub const C_OID: Oid = 950;
/// A placeholder for the collation of an expression whose inputs have conflicting collations. It is never stored.
pub const INDETERMINATE_COLLATION_OID: Oid = Oid::MAX;

/// Whether a collation can be resolved without a catalog lookup. That is true of OID 0 (no collation), the database's
/// collation, `"C"`, `"POSIX"` and `ucs_basic`.
pub fn is_known_without_catalog(oid: Oid) -> bool {
    matches!(oid, 0 | DEFAULT_OID | C_OID | 951 | 12340)
}

/// Whether different strings may compare equal under a collation. This is false for all built-in collations.
pub fn may_be_nondeterministic(oid: Oid) -> bool {
    !is_built_in(oid)
}

/// Whether a B-tree operator family is `text_pattern_ops` or `bpchar_pattern_ops`, which order by code point under
/// every collation.
pub fn is_pattern_ops_family(family: Oid) -> bool {
    matches!(family, 2095 | 2097)
}

/// The error raised when an operation needs a collation but its inputs' collations conflict.
#[cold]
pub fn indeterminate_collation_error(purpose: &str) -> PgError {
    let message = format!("could not determine which collation to use for {purpose}");
    PgError::new(code::INDETERMINATE_COLLATION, message)
        .hint("Use the COLLATE clause to set the collation explicitly.")
}

/// The behavior of a collation: ordering, character classes and case conversion.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Collation {
    /// The collator that orders strings, or `None` for code point order.
    #[serde(with = "crate::by_name::collator")]
    pub collator: Option<&'static Collator>,
    /// The rules that classify characters, for example as letters.
    pub letters: CtypeRules,
    /// Whether full case mapping applies, which may change the length and depend on neighboring characters (`ß`, final
    /// sigma).
    full_case: bool,
    /// Whether Turkic case rules apply: `I` pairs with `ı`, and `İ` with `i`.
    turkic: bool,
    /// Whether the provider is `builtin`.
    is_builtin: bool,
}

impl Collation {
    /// The `"C"` collation.
    pub const C: Collation = Collation {
        collator: None,
        letters: CtypeRules::Ascii,
        full_case: false,
        turkic: false,
        is_builtin: false,
    };

    /// Returns the collation's version. `"C"` and `"C.utf8"` have none.
    pub fn version(self) -> Option<std::sync::Arc<str>> {
        let of_language = self.collator.map(|collator| collator.version.name());
        of_language.or(self.is_builtin.then_some(BUILTIN_PROVIDER_VERSION)).map(Into::into)
    }

    /// Returns the collator for `citext` and `jsonb` values: this collation's collator, or `None` if that applies only
    /// to text.
    pub fn citext_and_jsonb_collator(self) -> Option<&'static Collator> {
        self.collator.filter(|collator| collator.orders_citext_and_jsonb)
    }

    /// Returns a collation that is known without a catalog lookup (see [`is_known_without_catalog`]), and fails for any
    /// other.
    pub(crate) fn resolve_without_catalog(oid: Oid, of_database: Collation) -> PgResult<Collation> {
        match oid {
            0 | DEFAULT_OID => Ok(of_database),
            _ if is_known_without_catalog(oid) => Ok(Collation::C),
            _ => Err(PgError::internal(format!("collation {oid} was used outside of a session"))),
        }
    }

    pub(crate) fn for_call(ctx: &CallContext<'_>, purpose: &str) -> PgResult<Collation> {
        if ctx.collation == INDETERMINATE_COLLATION_OID {
            Err(indeterminate_collation_error(purpose))
        } else {
            ctx.env.collation(ctx.collation)
        }
    }

    /// Whether the ASCII case rules, which are the fastest, give the right result for this text.
    pub(crate) fn can_use_ascii_case(self, text: &str) -> bool {
        self.letters == CtypeRules::Ascii || !self.turkic && text.is_ascii()
    }

    pub(crate) fn lower(self, text: &str) -> String {
        if self.can_use_ascii_case(text) {
            return text.to_ascii_lowercase();
        }
        let text = if self.turkic { &text.replace('I', "ı").replace('İ', "i") } else { text };
        if self.full_case {
            self.letters.map_case(text, str::to_lowercase)
        } else {
            self.letters.lower_text(text)
        }
    }

    pub(crate) fn upper(self, text: &str) -> String {
        if self.can_use_ascii_case(text) {
            return text.to_ascii_uppercase();
        }
        let text = if self.turkic { &text.replace('i', "İ") } else { text };
        if self.full_case {
            self.letters.map_case(text, str::to_uppercase)
        } else {
            self.letters.upper_text(text)
        }
    }

    /// Converts one character to upper or lower case.
    pub(crate) fn convert_case(self, c: char, upper: bool) -> char {
        match (c, upper) {
            ('i', true) if self.turkic => 'İ',
            ('I', false) if self.turkic => 'ı',
            (_, true) => self.letters.upper(c),
            (_, false) => self.letters.lower(c),
        }
    }
}

/// Returns the collator that orders strings under a collation, or `None` for code point order.
///
/// # Errors
/// `42P22` for [`INDETERMINATE_COLLATION_OID`]. Also fails if the catalog cannot be read.
pub fn ordering_collator(env: &dyn Env, collation: Oid) -> PgResult<Option<&'static Collator>> {
    match collation {
        0 | C_OID => Ok(None),
        INDETERMINATE_COLLATION_OID => Err(indeterminate_collation_error("string comparison")),
        _ => Ok(env.collation(collation)?.collator),
    }
}

/// Returns the collator that orders values of a given type under a collation. `jsonb` is not collatable, and uses the
/// database's collation.
///
/// # Errors
/// As [`ordering_collator`].
pub fn collator_for_type(
    env: &dyn Env,
    mut type_oid: Oid,
    collation: Oid,
) -> PgResult<Option<&'static Collator>> {
    if collation != 0 {
        return ordering_collator(env, collation);
    }
    let Some(collator) = jsonb_collator(env)? else { return Ok(None) };
    while !matches!(type_oid, 0 | types::JSONB) {
        let info = env.type_info(type_oid)?;
        type_oid = info.map_or(0, |info| if info.basetype == 0 { info.elem } else { info.basetype });
    }
    Ok((type_oid == types::JSONB).then_some(collator))
}

/// The collator of the strings in `jsonb`.
pub(crate) fn jsonb_collator(env: &dyn Env) -> PgResult<Option<&'static Collator>> {
    Ok(env.collation(DEFAULT_OID)?.citext_and_jsonb_collator())
}

/// Returns the collator that equality tests must use. Only nondeterministic collations need one.
///
/// # Errors
/// As [`ordering_collator`].
#[inline]
pub fn equality_collator(env: &dyn Env, collation: Oid) -> PgResult<Option<&'static Collator>> {
    if !may_be_nondeterministic(collation) {
        return Ok(None);
    }
    Ok(ordering_collator(env, collation)?.filter(|collator| !collator.deterministic))
}

/// Fails if the call's collation is nondeterministic. Used by operations that are undefined when different strings can
/// be equal.
#[inline]
pub(crate) fn check_deterministic(ctx: &CallContext<'_>, purpose: &str) -> PgResult<()> {
    if equality_collator(ctx.env, ctx.collation)?.is_none() {
        return Ok(());
    }
    let message = format!("nondeterministic collations are not supported for {purpose}");
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
}

/// An ordering of values: the type's default operator class, under a collator.
///
/// The methods that take an [`Env`] compare each field of a row under that field's own collation. The other methods use
/// this ordering's collator for all strings in the value, unless it holds [a collator for each
/// field](Collator::for_fields).
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ValueOrder {
    /// The values' type.
    pub type_oid: Oid,
    /// The collator, or `None` for code point order.
    #[serde(with = "crate::by_name::collator")]
    pub collator: Option<&'static Collator>,
}

/// A callback that returns the collator for a row field's collation OID.
type FieldCollatorFn<'a> = &'a dyn Fn(Oid) -> PgResult<Option<&'static Collator>>;

impl ValueOrder {
    /// Returns the ordering of a type that compares strings by code point.
    pub const fn by_code_point(type_oid: Oid) -> ValueOrder {
        ValueOrder { type_oid, collator: None }
    }

    /// Compares two values like [`compare::cmp`], but under the collator.
    #[inline]
    pub fn compare(self, a: &Datum, b: &Datum) -> Ordering {
        match (self.collator, a, b) {
            (None, ..) => compare::cmp(self.type_oid, a, b),
            (Some(collator), Datum::Text(a), Datum::Text(b)) => {
                collator.compare(self.strip_padding(a), self.strip_padding(b))
            }
            (Some(collator), Datum::Jsonb(a), Datum::Jsonb(b)) if collator.orders_citext_and_jsonb => {
                a.root().compare(b.root(), Some(collator))
            }
            (Some(collator), ..)
                if collator.orders_citext_and_jsonb
                    && let (Some(a), Some(b)) = (citext_key(a), citext_key(b)) =>
            {
                collator.compare(a, b)
            }
            _ => compare::cmp(self.type_oid, &self.to_sort_key_form(a), &self.to_sort_key_form(b)),
        }
    }

    /// Compares two values like [`compare::cmp`], using each row field's own collation.
    ///
    /// # Errors
    /// As [`ordering_collator`]; `42P22` for rows whose corresponding fields have conflicting collations.
    #[inline]
    pub fn compare_with_env(self, env: &dyn Env, a: &Datum, b: &Datum) -> PgResult<Ordering> {
        if !is_record_or_array(a) && !matches!(a, Datum::Jsonb(_)) {
            return Ok(self.compare(a, b));
        }
        self.compare_nested(env, a, b, &|collation| ordering_collator(env, collation))
    }

    /// Tests two values for equality like [`compare::eq`], using each row field's own collation.
    ///
    /// # Errors
    /// As [`ValueOrder::compare_with_env`].
    #[inline]
    pub fn equal_with_env(self, env: &dyn Env, a: &Datum, b: &Datum) -> PgResult<bool> {
        if self.collator.is_none() && !is_record_or_array(a) {
            return Ok(compare::eq(self.type_oid, a, b));
        }
        self.compare_nested(env, a, b, &|collation| equality_collator(env, collation)).map(Ordering::is_eq)
    }

    /// Returns the value to hash instead of `value`, so that values equal under the collation have the same hash.
    ///
    /// # Errors
    /// As [`ordering_collator`].
    #[inline]
    pub fn hashable_form<'v>(self, env: &dyn Env, value: &'v Datum) -> PgResult<Cow<'v, Datum>> {
        if self.collator.is_none() && !is_record_or_array(value) {
            return Ok(Cow::Borrowed(value));
        }
        self.replace_with_sort_keys(Some(env), value, &|collation| equality_collator(env, collation))
    }

    /// Returns the collated form of a value, in which each string is replaced by its sort key. Comparing collated forms
    /// without a collator gives the same order as comparing the original values with `self`.
    #[inline]
    pub fn to_sort_key_form(self, value: &Datum) -> Cow<'_, Datum> {
        if self.collator.is_none() {
            return Cow::Borrowed(value);
        }
        self.replace_with_sort_keys(None, value, &|_| Ok(self.collator)).expect("nothing is looked up")
    }

    /// Decodes a value from an index key like [`key::decode`], where the key holds a deterministic collator's sort keys
    /// in place of the strings.
    ///
    /// # Errors
    /// `XX002` if the bytes are not such a key.
    pub fn decode_key(self, descending: bool, bytes: &mut &[u8]) -> PgResult<Datum> {
        let Some(collator) = self.collator else { return key::decode(self.type_oid, descending, bytes) };
        let Datum::Bytea(sort_key) = key::decode(types::BYTEA, descending, bytes)? else {
            return Ok(Datum::Null);
        };
        collator.decode_sort_key(&sort_key).map(Datum::text).ok_or_else(key::corrupted_key_error)
    }

    pub(crate) fn strip_padding(self, text: &str) -> &str {
        if self.type_oid == types::BPCHAR { trim_bpchar_padding(text) } else { text }
    }

    fn compare_nested(
        self,
        env: &dyn Env,
        a: &Datum,
        b: &Datum,
        of_field: FieldCollatorFn<'_>,
    ) -> PgResult<Ordering> {
        match (a, b) {
            (Datum::Record(a), Datum::Record(b)) => {
                let (of_a, of_b) = (declared_tuple_desc(env, a), declared_tuple_desc(env, b));
                for (at, ((left, x), (right, y))) in
                    undropped_fields(&of_a, a).zip(undropped_fields(&of_b, b)).enumerate()
                {
                    if !have_same_representation(x, y) {
                        return Err(dissimilar_columns_error(env, [left.type_oid, right.type_oid], at + 1));
                    }
                    let collator = common_field_collator(left, right, of_field)?;
                    let order = ValueOrder { type_oid: left.type_oid, collator }
                        .compare_nested(env, x, y, of_field)?;
                    if order.is_ne() {
                        return Ok(order);
                    }
                }
                Ok(undropped_fields(&of_a, a).count().cmp(&undropped_fields(&of_b, b).count()))
            }
            (Datum::Array(a), Datum::Array(b)) if compare::have_incomparable_elements(a, b) => {
                Err(PgError::new(code::DATATYPE_MISMATCH, "cannot compare arrays of different element types"))
            }
            (Datum::Array(array), Datum::Array(_)) if self.ignores_array_bounds(env, array)? => {
                Ok(compare::cmp(types::OIDVECTOR, a, b))
            }
            (Datum::Array(a), Datum::Array(b)) if self.type_oid != types::OIDVECTOR => {
                for (x, y) in a.elems.iter().zip(&b.elems) {
                    let order =
                        ValueOrder { type_oid: a.elem_type, ..self }.compare_nested(env, x, y, of_field)?;
                    if order.is_ne() {
                        return Ok(order);
                    }
                }
                Ok(a.elems.len().cmp(&b.elems.len()).then(compare::cmp_shapes(a, b)))
            }
            (Datum::Text(x), Datum::Text(y)) if x.ends_with(' ') || y.ends_with(' ') => {
                Ok(self.for_element_or_field(env)?.compare(a, b))
            }
            (Datum::Jsonb(a), Datum::Jsonb(b)) => Ok(a.root().compare(b.root(), jsonb_collator(env)?)),
            _ => Ok(self.compare(a, b)),
        }
    }

    /// Returns a value with each string replaced by its sort key. The value is borrowed, not copied, if nothing in it
    /// changes.
    fn replace_with_sort_keys<'v>(
        self,
        env: Option<&dyn Env>,
        value: &'v Datum,
        of_field: FieldCollatorFn<'_>,
    ) -> PgResult<Cow<'v, Datum>> {
        let new = match (value, self.collator) {
            (Datum::Text(text), _)
                if let Some(env) = env
                    && text.ends_with(' ')
                    && self.for_element_or_field(env)? != self =>
            {
                Some(self.to_sort_key_form(&Datum::text(trim_bpchar_padding(text))).into_owned())
            }
            (Datum::Text(text), Some(collator)) => {
                Some(Datum::Bytea(collator.sort_key(self.strip_padding(text)).into()))
            }
            (Datum::Jsonb(value), Some(collator)) if collator.orders_citext_and_jsonb => {
                let mut key = Vec::new();
                value.root().encode_key(Some(collator), &mut key);
                Some(Datum::Bytea(key.into()))
            }
            (Datum::Extension { .. }, Some(collator)) if collator.orders_citext_and_jsonb => {
                citext_key(value).map(|text| Datum::Bytea(collator.sort_key(text).into()))
            }
            (Datum::Array(array), _)
                if let Some(env) = env
                    && self.ignores_array_bounds(env, array)? =>
            {
                Some(Datum::Array(ArrayValue::vector(types::OID, array.elems.clone()).into()))
            }
            (Datum::Array(array), _) => {
                let mut new = None;
                for (at, element) in array.elems.iter().enumerate() {
                    let order = ValueOrder { type_oid: array.elem_type, ..self };
                    if let Cow::Owned(key) = order.replace_with_sort_keys(env, element, of_field)? {
                        new.get_or_insert_with(|| ArrayValue::clone(array)).elems[at] = key;
                    }
                }
                new.map(|array| Datum::Array(array.into()))
            }
            (Datum::Record(record), _) => {
                let mut new = None;
                let desc = env.map_or(Cow::Borrowed(&record.desc), |env| declared_tuple_desc(env, record));
                let fields = desc.attrs.iter().zip(&record.fields).enumerate();
                for (live, (at, (attr, field))) in fields.filter(|(_, (attr, _))| !attr.dropped).enumerate() {
                    let collator = if env.is_some() {
                        of_field(attr.collation)?
                    } else {
                        self.collator.and_then(|collator| collator.for_field(live))
                    };
                    let order = ValueOrder { type_oid: attr.type_oid, collator };
                    if let Cow::Owned(key) = order.replace_with_sort_keys(env, field, of_field)? {
                        new.get_or_insert_with(|| RecordValue::clone(record)).fields[at] = key;
                    }
                }
                new.map(|record| Datum::Record(record.into()))
            }
            _ => None,
        };
        Ok(new.map_or(Cow::Borrowed(value), Cow::Owned))
    }
}

/// Returns the collator for comparing two row fields with each other.
pub(crate) fn common_field_collator(
    a: &crate::Attribute,
    b: &crate::Attribute,
    find: FieldCollatorFn<'_>,
) -> PgResult<Option<&'static Collator>> {
    match (a.collation, b.collation) {
        (0 | DEFAULT_OID, other) | (other, 0 | DEFAULT_OID) if other != 0 => find(other),
        (a, b) if a == b || find(a)? == find(b)? => find(a),
        _ => Err(indeterminate_collation_error("string comparison")),
    }
}

/// The error for comparing rows whose fields have different types. `column` is one-based.
#[cold]
pub(crate) fn dissimilar_columns_error(env: &dyn Env, types: [Oid; 2], column: usize) -> PgError {
    match types.map(|type_oid| env.type_name(type_oid, -1)) {
        [Ok(left), Ok(right)] => PgError::new(
            code::DATATYPE_MISMATCH,
            format!("cannot compare dissimilar column types {left} and {right} at record column {column}"),
        ),
        [Err(error), _] | [_, Err(error)] => error,
    }
}

fn have_same_representation(a: &Datum, b: &Datum) -> bool {
    match (a, b) {
        (Datum::Null, _) | (_, Datum::Null) => true,
        (Datum::Range(a), Datum::Range(b)) | (Datum::Multirange(a), Datum::Multirange(b)) => {
            a.subtype == b.subtype
        }
        _ => std::mem::discriminant(a) == std::mem::discriminant(b),
    }
}

/// Returns the lower-case key of a `citext` value. `citext` is the only collatable extension type.
fn citext_key(value: &Datum) -> Option<&str> {
    let Datum::Extension { key_bytes, bytes } = value else { return None };
    str::from_utf8(bytes.get(..*key_bytes as usize)?).ok()
}

fn is_record_or_array(value: &Datum) -> bool {
    matches!(value, Datum::Record(_) | Datum::Array(_))
}

/// Returns the column descriptions that a row's type declares. The row's own descriptor is not enough, because a stored
/// row does not record its fields' collations.
pub(crate) fn declared_tuple_desc<'r>(env: &dyn Env, record: &'r RecordValue) -> Cow<'r, TupleDesc> {
    let of_type =
        (record.type_oid != types::RECORD).then(|| env.composite_desc(record.type_oid).ok()).flatten();
    of_type.filter(|desc| desc.len() >= record.fields.len()).map_or(Cow::Borrowed(&record.desc), Cow::Owned)
}

fn undropped_fields<'r>(
    desc: &'r TupleDesc,
    record: &'r RecordValue,
) -> impl Iterator<Item = (&'r crate::Attribute, &'r Datum)> {
    desc.attrs.iter().zip(&record.fields).filter(|(attr, _)| !attr.dropped)
}

impl CallContext<'_> {
    /// Returns the ordering of a type's values under the call's collation.
    pub(crate) fn value_order(&self, type_oid: Oid) -> PgResult<ValueOrder> {
        ValueOrder { type_oid, collator: collator_for_type(self.env, type_oid, self.collation)? }
            .for_element_or_field(self.env)
    }

    /// Like [`CallContext::value_order`], for callers that only test equality. The result has a collator only if the
    /// collation is nondeterministic.
    #[inline]
    pub(crate) fn value_order_for_equality(&self, type_oid: Oid) -> PgResult<ValueOrder> {
        ValueOrder { type_oid, collator: equality_collator(self.env, self.collation)? }
            .for_element_or_field(self.env)
    }
}
