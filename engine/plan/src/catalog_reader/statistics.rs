//! `pg_statistic` rows as the planner uses them.

use super::CatalogReader;
use crate::extended_stats::ExtendedStats;
use crate::metadata::ColumnStats;
use redoubt_catalog::index_oids;
use redoubt_catalog::mcv_list::McvList;
use redoubt_catalog::rows::{CatalogRow, PgStatistic, PgStatisticExt, PgStatisticExtData};
use redoubt_catalog::split_expressions;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// The `pg_statistic.stakind` code of a list of most common values.
const STAKIND_MCV: i16 = 1;
/// The `pg_statistic.stakind` code of a histogram.
const STAKIND_HISTOGRAM: i16 = 2;
/// The `pg_statistic.stakind` code of a correlation.
const STAKIND_CORRELATION: i16 = 3;
/// The `pg_statistic.stakind` code of a list of most common elements.
const STAKIND_MCELEM: i16 = 4;

/// Statistics obtained by sampling a table. They are not stored in `pg_statistic`.
pub struct SampledTable {
    /// The table's page count when it was sampled.
    pub pages: u32,
    /// The table's row count when it was sampled.
    pub rows: f64,
    /// The statistics of each column.
    pub columns: Vec<Option<Arc<ColumnStats>>>,
}

impl CatalogReader<'_> {
    /// Returns the statistics that ANALYZE stored for a column. With `inherited`, they also cover the table's
    /// inheritance children.
    pub(super) fn stored_stats(
        &self,
        relid: Oid,
        attno: i16,
        inherited: bool,
    ) -> PgResult<Option<Arc<ColumnStats>>> {
        let key = [Datum::Oid(relid), Datum::Int2(attno), Datum::Bool(inherited)];
        self.host.cache().statistics.get_or_read(self, (relid, attno, inherited), || {
            let rows = self.view.probe_with_relation_dependency::<PgStatistic>(
                relid,
                index_oids::STATISTIC_RELID,
                &key,
            )?;
            Ok(rows.into_iter().next().map(Self::stats_from_row))
        })
    }

    fn stats_from_row(row: PgStatistic) -> Arc<ColumnStats> {
        // Clamp the values, because a table's owner can import arbitrary statistics.
        let within = |number: f32, least, most| if number.is_nan() { 0.0 } else { number.clamp(least, most) };
        let mut stats = ColumnStats {
            null_fraction: within(row.stanullfrac, 0.0, 1.0).into(),
            width: row.stawidth.clamp(0, 1 << 20),
            n_distinct: within(row.stadistinct, -1.0, f32::MAX).into(),
            ..ColumnStats::default()
        };
        let slots = [
            (row.stakind1, row.stanumbers1, row.stavalues1),
            (row.stakind2, row.stanumbers2, row.stavalues2),
            (row.stakind3, row.stanumbers3, row.stavalues3),
            (row.stakind4, row.stanumbers4, row.stavalues4),
            (row.stakind5, row.stanumbers5, row.stavalues5),
        ];
        for (kind, numbers, values) in slots {
            if kind == redoubt_functions::extension::EXTENSION_SUMMARY_STAKIND {
                stats.type_specific_stats = numbers.unwrap_or_default();
                continue;
            }
            let least = if kind == STAKIND_CORRELATION { -1.0 } else { 0.0 };
            let numbers =
                Vec::from_iter(numbers.into_iter().flatten().map(|number| within(number, least, 1.0)));
            let values = match values {
                Datum::Array(array) => array.elems.clone(),
                _ => Vec::new(),
            };
            match kind {
                STAKIND_MCV => {
                    stats.most_common_values =
                        values.into_iter().zip(numbers.into_iter().map(f64::from)).collect();
                }
                STAKIND_MCELEM => {
                    stats.most_common_elements =
                        values.into_iter().zip(numbers.into_iter().map(f64::from)).collect();
                }
                STAKIND_HISTOGRAM => stats.histogram = values,
                STAKIND_CORRELATION => stats.correlation = numbers.first().map(|value| f64::from(*value)),
                _ => {}
            }
        }
        Arc::new(stats)
    }

    pub(super) fn stored_extended_stats(&self, relid: Oid, inherited: bool) -> PgResult<Vec<ExtendedStats>> {
        let (table, mut found) = (self.relation(relid)?, Vec::new());
        for object in self.view.probe_with_relation_dependency::<PgStatisticExt>(
            relid,
            index_oids::STATISTIC_EXT_RELID,
            &[Datum::Oid(relid)],
        )? {
            let key = [Datum::Oid(object.oid), Datum::Bool(inherited)];
            let Some(data) = self
                .view
                .probe_with_relation_dependency::<PgStatisticExtData>(
                    relid,
                    index_oids::STATISTIC_EXT_DATA,
                    &key,
                )?
                .pop()
            else {
                continue;
            };
            let mut keys: Vec<_> = object
                .stxkeys
                .iter()
                .map(|attno| super::partitions::table_column_var(&table, *attno))
                .collect();
            let mut expression_stats = vec![None; keys.len()];
            let rows = if let Datum::Array(rows) = &data.stxdexpr { &rows.elems[..] } else { &[] };
            for (text, row) in
                split_expressions(object.stxexprs.as_deref().unwrap_or_default()).iter().zip(rows)
            {
                let Datum::Record(row) = row else { return Err(row.type_mismatch_error("record")) };
                let (raw, place) =
                    (redoubt_sql::parse_expression(text)?, redoubt_analyze::ParseExprKind::IndexExpression);
                keys.push(redoubt_analyze::analyze_expression(
                    &raw,
                    place,
                    Some(&self.table_shape(&table)),
                    self.analyze_context(),
                )?);
                expression_stats.push(Some(Self::stats_from_row(PgStatistic::from_datums(&row.fields)?)));
            }
            let numbers: Vec<i16> =
                object.stxkeys.iter().copied().chain((1..).map(|n| -n)).take(keys.len()).collect();
            let [distinct_counts, dependencies] = [&data.stxdndistinct, &data.stxddependencies].map(|list| {
                let items = list.as_str().unwrap_or_default().trim_matches(['{', '"', '}']).split(", \"");
                items.filter_map(|item| parse_stats_entry(item, &numbers)).collect()
            });
            found.push(ExtendedStats {
                keys,
                expression_stats,
                distinct_counts,
                dependencies,
                most_common_items: McvList::from_datum(&data.stxdmcv)?.items,
            });
        }
        Ok(found)
    }
}

/// Parses one n-distinct entry (`1, 2": 40`) or dependency entry (`1, 2 => 3": 0.5`).
fn parse_stats_entry(text: &str, keys: &[i16]) -> Option<(Vec<usize>, f64)> {
    let (list, value) = text.split_once("\": ")?;
    let numbers = list.split(" => ").flat_map(|part| part.split(", "));
    let places = numbers.map(|number| keys.iter().position(|key| number.parse() == Ok(*key)));
    Some((places.collect::<Option<_>>()?, value.parse().ok()?))
}
