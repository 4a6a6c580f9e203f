//! Operator classes: their options, and operators that their indexes cannot serve.

use super::CatalogFacts;
use crate::bloom::{BloomColumn, BloomLayout};
use crate::facts::{IndexForm, PlanCatalog};
use crate::prune::EQUAL;
use redoubt_catalog::rows::PgAmop;
use redoubt_catalog::{BRIN, BTREE, GIN, Index, IndexColumn};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::brin::{BrinClass, BrinLayout};
use redoubt_functions::{GistClass, Oid, collation, gist_class, types};
use redoubt_version::is_built_in;
use std::f64::consts::LN_2;
use std::str::FromStr;
use std::sync::Arc;

/// What a negative `n_distinct_per_range` is a share of.
const MAX_ROWS_PER_PAGE: f64 = 291.0;

impl CatalogFacts<'_> {
    /// Whether an index can serve this operator. Keys are in their type's built-in order, whereas a user's class may define another:
    /// by GIN's comparison function, by BRIN's operators, or by a B-tree's comparison of two types.
    pub(super) fn follows_key_order(&self, member: &PgAmop) -> PgResult<bool> {
        match member.amopmethod {
            BTREE if member.amoplefttype != member.amoprighttype => {
                self.has_built_in_function(member.amopopr)
            }
            GIN => self.has_built_in_function(member.amopopr),
            BRIN => Ok(self.has_built_in_function(member.amopopr)? && !self.reorders_brin(member)?),
            _ => Ok(true),
        }
    }

    fn has_built_in_function(&self, operator: Oid) -> PgResult<bool> {
        if is_built_in(operator) {
            return Ok(true);
        }
        let function = self.view.operator_by_oid(operator)?.map_or(0, |row| row.oprcode);
        Ok(self.proc(function)?.is_some_and(|proc| proc.properties.is_native))
    }

    /// Whether an inequality has one of a minmax class's five strategies, but not the one that it has in its type's order.
    fn reorders_brin(&self, member: &PgAmop) -> PgResult<bool> {
        let orders = self.btree_members(member.amopopr)?;
        let built_in = orders.iter().min_by_key(|order| order.family);
        Ok(built_in.filter(|order| order.strategy != EQUAL && member.amopstrategy <= 5).is_some_and(
            |order| {
                i16::from(order.strategy) != member.amopstrategy || collation::is_pattern_family(order.family)
            },
        ))
    }

    /// By GiST's `consistent`, SP-GiST's `config`.
    pub(super) fn searched_form(&self, index: &Index) -> PgResult<IndexForm> {
        let sized = |(class, column): (&&'static dyn GistClass, &IndexColumn)| match signature_bytes(column) {
            Some(bytes) => class
                .with_signature(bytes)
                .ok_or_else(|| PgError::unsupported("siglen in this operator class")),
            None => Ok(*class),
        };
        self.classes(index, 1, gist_class)?
            .iter()
            .zip(&index.columns)
            .map(sized)
            .collect::<PgResult<_>>()
            .map(IndexForm::Searched)
    }

    pub(super) fn bloom_form(&self, index: &Index) -> PgResult<IndexForm> {
        let column = |(column, number): (&IndexColumn, usize)| {
            let bits: u16 = option(&index.options, &format!("col{number}=")).unwrap_or(2);
            Ok(BloomColumn {
                bits: bits.try_into().unwrap_or(u8::MAX),
                hash_functions: self.hash_functions(column.opfamily)?,
            })
        };
        let columns = index.columns.iter().zip(1..).map(column).collect::<PgResult<_>>()?;
        let length: usize = option(&index.options, "length=").unwrap_or(80);
        Ok(IndexForm::Bloom(
            BloomLayout { signature_bytes: length.max(1).next_multiple_of(16) / 8, columns }.into(),
        ))
    }

    pub(super) fn summarized_form(&self, index: &Index) -> PgResult<IndexForm> {
        let pages_per_range = option(&index.options, "pages_per_range=").unwrap_or(128).max(1);
        let symbols = self.classes(index, 1, |symbol| Some(symbol.to_owned()))?;
        let classes = symbols.iter().zip(&index.columns).map(|(symbol, column)| {
            let missing = || {
                PgError::unsupported(format!("operator class of indexes with the support function {symbol}"))
            };
            brin_class(symbol, column, pages_per_range).ok_or_else(missing)
        });
        Ok(IndexForm::Summarized(
            BrinLayout { pages_per_range, classes: classes.collect::<PgResult<_>>()? }.into(),
        ))
    }
}

/// intarray's `numranges` gives a signature the bytes that so many ranges would take.
fn signature_bytes(column: &IndexColumn) -> Option<usize> {
    let of_ranges =
        || option(&column.options, "numranges=").map(|ranges: usize| ranges * size_of::<[i32; 2]>());
    option(&column.options, "siglen=").or_else(of_ranges)
}

fn brin_class(symbol: &str, column: &IndexColumn, pages_per_range: u32) -> Option<BrinClass> {
    Some(match (symbol, column.input_type) {
        ("brin_minmax_opcinfo", _) => BrinClass::MinMax,
        ("brin_minmax_multi_opcinfo", _) => {
            BrinClass::Intervals(option(&column.options, "values_per_range=").unwrap_or(32) / 2)
        }
        ("brin_bloom_opcinfo", _) => {
            let rows = MAX_ROWS_PER_PAGE * f64::from(pages_per_range);
            let distinct = option(&column.options, "n_distinct_per_range=").unwrap_or(-0.1_f64);
            let distinct = if distinct < 0.0 { -distinct * rows } else { distinct }.clamp(16.0, rows);
            let hashes = -option(&column.options, "false_positive_rate=").unwrap_or(0.01_f64).log2();
            BrinClass::Bloom((distinct * hashes / LN_2 / 8.0).ceil() as usize, hashes as usize)
        }
        ("brin_inclusion_opcinfo", types::BOX) => BrinClass::Inclusion(gist_class("gist_box_consistent")?),
        ("brin_inclusion_opcinfo", types::INET) => BrinClass::Inclusion(gist_class("inet_gist_consistent")?),
        ("brin_inclusion_opcinfo", types::ANYRANGE) => {
            BrinClass::Inclusion(gist_class("range_gist_consistent")?)
        }
        _ => BrinClass::Inclusion(gist_class(symbol)?),
    })
}

fn option<T: FromStr>(options: &[Arc<str>], head: &str) -> Option<T> {
    options.iter().find_map(|text| text.strip_prefix(head)?.parse().ok())
}
