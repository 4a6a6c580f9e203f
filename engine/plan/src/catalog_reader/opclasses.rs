//! Finds the implementations and options of operator classes.

use super::CatalogReader;
use crate::bloom::{BloomColumn, BloomLayout};
use crate::metadata::IndexForm;
use redoubt_catalog::{Index, IndexColumn};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::brin::{BrinClass, BrinLayout};
use redoubt_functions::{GistClass, gist_class, types};
use std::f64::consts::LN_2;
use std::str::FromStr;
use std::sync::Arc;

/// The number of table rows per page that is assumed for a BRIN index. It is used to compute the rows per block range.
/// A negative `n_distinct_per_range` option specifies a fraction of those rows.
const MAX_ROWS_PER_PAGE: f64 = 291.0;

impl CatalogReader<'_> {
    /// Describes a GiST or SP-GiST index. Its operator classes are identified by GiST's `consistent` or SP-GiST's
    /// `config` function.
    pub(super) fn gist_index_form(&self, index: &Index) -> PgResult<IndexForm> {
        let sized = |(class, column): (&&'static dyn GistClass, &IndexColumn)| match signature_bytes(column) {
            Some(bytes) => class
                .with_signature_len(bytes)
                .ok_or_else(|| PgError::unsupported("siglen in this operator class")),
            None => Ok(*class),
        };
        self.operator_classes(index, 1, gist_class)?
            .iter()
            .zip(&index.columns)
            .map(sized)
            .collect::<PgResult<_>>()
            .map(IndexForm::Gist)
    }

    pub(super) fn bloom_index_form(&self, index: &Index) -> PgResult<IndexForm> {
        let column = |(column, number): (&IndexColumn, usize)| {
            let bits: u16 = parse_option(&index.options, &format!("col{number}=")).unwrap_or(2);
            Ok(BloomColumn {
                bits_per_value: bits.try_into().unwrap_or(u8::MAX),
                hash_functions: self.hash_functions(column.opfamily)?,
            })
        };
        let columns = index.columns.iter().zip(1..).map(column).collect::<PgResult<_>>()?;
        let length: usize = parse_option(&index.options, "length=").unwrap_or(80);
        Ok(IndexForm::Bloom(
            BloomLayout { signature_bytes: length.max(1).next_multiple_of(16) / 8, columns }.into(),
        ))
    }

    pub(super) fn brin_index_form(&self, index: &Index) -> PgResult<IndexForm> {
        let pages_per_range = parse_option(&index.options, "pages_per_range=").unwrap_or(128).max(1);
        let symbols = self.operator_classes(index, 1, |symbol| Some(symbol.to_owned()))?;
        let classes = symbols.iter().zip(&index.columns).map(|(symbol, column)| {
            let missing = || {
                PgError::unsupported(format!("operator class of indexes with the support function {symbol}"))
            };
            brin_class(symbol, column, pages_per_range).ok_or_else(missing)
        });
        Ok(IndexForm::Brin(BrinLayout { pages_per_range, classes: classes.collect::<PgResult<_>>()? }.into()))
    }
}

/// Returns the signature length in bytes that an index column's options specify. For intarray's `numranges` option, it
/// is the size of that many ranges.
fn signature_bytes(column: &IndexColumn) -> Option<usize> {
    let of_ranges =
        || parse_option(&column.options, "numranges=").map(|ranges: usize| ranges * size_of::<[i32; 2]>());
    parse_option(&column.options, "siglen=").or_else(of_ranges)
}

fn brin_class(symbol: &str, column: &IndexColumn, pages_per_range: u32) -> Option<BrinClass> {
    Some(match (symbol, column.input_type) {
        ("brin_minmax_opcinfo", _) => BrinClass::MinMax,
        ("brin_minmax_multi_opcinfo", _) => {
            BrinClass::Intervals(parse_option(&column.options, "values_per_range=").unwrap_or(32) / 2)
        }
        ("brin_bloom_opcinfo", _) => {
            let rows = MAX_ROWS_PER_PAGE * f64::from(pages_per_range);
            let distinct = parse_option(&column.options, "n_distinct_per_range=").unwrap_or(-0.1_f64);
            let distinct = if distinct < 0.0 { -distinct * rows } else { distinct }.clamp(16.0, rows);
            let hashes = -parse_option(&column.options, "false_positive_rate=").unwrap_or(0.01_f64).log2();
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

fn parse_option<T: FromStr>(options: &[Arc<str>], head: &str) -> Option<T> {
    options.iter().find_map(|text| text.strip_prefix(head)?.parse().ok())
}
