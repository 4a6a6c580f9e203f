//! ANALYZE for extended statistics objects: distinct counts, most common value combinations, and functional
//! dependencies. A key is identified by its column's attribute number or, for expressions, by -1, -2 and so on.

use crate::ddl::tables::statistics::table_statistics_objects;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::index_oids as index;
use redoubt_catalog::mcv_list::{McvItem, McvList};
use redoubt_catalog::rows::{CatalogRow, PgStatistic};
use redoubt_catalog::rows::{PgStatisticExt, PgStatisticExtData};
use redoubt_catalog::split_expressions;
use redoubt_error::PgResult;
use redoubt_error::code;
use redoubt_functions::{ArrayValue, Attribute, Datum, RecordValue, TupleDesc, compare};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::statistics::sampling::{AnalyzedColumn, RowSample};
use redoubt_statement::stored_text::read_expression;
use std::collections::HashMap;
use std::hash::Hash;

/// The maximum size of a value in an extended statistics MCV list (most common value combinations). Longer values are
/// excluded.
const MAX_VALUE_BYTES: usize = 1024;

/// Returns the highest statistics target of the columns and statistics objects, which determines the sample size.
pub(super) fn highest_statistics_target(
    scope: &StatementScope<'_>,
    table: &Relation,
    columns: &[AnalyzedColumn],
) -> PgResult<usize> {
    let targets = table_statistics_objects(scope, table.oid)?
        .into_iter()
        .filter_map(|object| usize::try_from(object.stxstattarget).ok());
    Ok(columns.iter().map(|column| column.statistics_target).chain(targets).fold(100, usize::max))
}

/// Computes and stores the `pg_statistic_ext_data` rows for a table's own rows or, if `inherited`, for its whole
/// inheritance tree.
pub(super) fn analyze_statistics_objects(
    scope: &StatementScope<'_>,
    table: &Relation,
    columns: &[AnalyzedColumn],
    sample: &RowSample,
    inherited: bool,
) -> PgResult<()> {
    for object in table_statistics_objects(scope, table.oid)?.iter().filter(|_| !sample.rows.is_empty()) {
        let targets = object
            .stxkeys
            .iter()
            .map(|key| Some(columns.iter().find(|column| column.attno == *key)?.statistics_target));
        let Some(targets) = targets.collect::<Option<Vec<_>>>() else {
            let schema = scope
                .catalog()
                .row_by_oid::<redoubt_catalog::rows::PgNamespace>(object.stxnamespace)?
                .nspname;
            let place = format!("{}.{}", super::tree::schema_name(scope, table)?, table.name);
            let message = format!(
                "statistics object \"{schema}.{}\" could not be computed for relation \"{place}\"",
                object.stxname
            );
            scope.tx.warn(code::WARNING, message);
            continue;
        };
        let default = scope.tx.settings.int(Parameter::DefaultStatisticsTarget) as usize;
        let target =
            usize::try_from(object.stxstattarget).ok().or(targets.into_iter().max()).unwrap_or(default);
        if target == 0 {
            continue;
        }
        let (desc, keys) =
            scope.tx.run_as_table_owner(table.oid, || project_keys(scope, table, object, sample))?;
        let data = PgStatisticExtData {
            stxdinherit: inherited,
            ..compute_extended_statistics(scope, object, &desc, &keys, target)?
        };
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        ddl.remove_all::<PgStatisticExtData>(
            index::STATISTIC_EXT_DATA,
            &[Datum::Oid(object.oid), Datum::Bool(inherited)],
        )?;
        ddl.insert(&data)?;
    }
    Ok(())
}

/// Reduces the sampled rows to a statistics object's columns and expressions.
fn project_keys(
    scope: &StatementScope<'_>,
    table: &Relation,
    object: &PgStatisticExt,
    sample: &RowSample,
) -> PgResult<(TupleDesc, RowSample)> {
    let texts = split_expressions(object.stxexprs.as_deref().unwrap_or_default());
    let exprs = texts.iter().map(|text| read_expression(scope, text, table)).collect::<PgResult<Vec<_>>>()?;
    let mut evaluator = crate::ddl::tables::rewrite::build_row_evaluator(scope, &exprs, &table.desc)?;
    let places = || object.stxkeys.iter().map(|attno| *attno as usize - 1);
    let mut rows = Vec::with_capacity(sample.rows.len());
    for row in &sample.rows {
        scope.session_info().backend.check_for_interrupts()?;
        scope.with_executor(|context| evaluator.evaluate(context, row))?;
        rows.push(
            places()
                .map(|at| &row[at])
                .chain((0..exprs.len()).map(|at| evaluator.output_value(at)))
                .cloned()
                .collect(),
        );
    }
    let computed = exprs.iter().map(|expr| Attribute::new("expr", expr.ty().type_oid));
    let attrs: Vec<_> = places().map(|at| table.desc.attrs[at].clone()).chain(computed).collect();
    Ok((TupleDesc::new(attrs), RowSample { rows, ..*sample }))
}

fn compute_extended_statistics(
    scope: &StatementScope<'_>,
    object: &PgStatisticExt,
    desc: &TupleDesc,
    sample: &RowSample,
    target: usize,
) -> PgResult<PgStatisticExtData> {
    let mut columns = Vec::new();
    for (at, attno) in object.stxkeys.iter().copied().chain((1..).map(|n| -n)).take(desc.len()).enumerate() {
        let encoded = sample.rows.iter().map(|row| {
            let (value, mut bytes) = (&row[at], Vec::new());
            if value.is_null() {
                Ok(None)
            } else {
                redoubt_access::value::encode(value, &mut bytes).map(|_| Some(bytes))
            }
        });
        columns.push((attno, SampleValueGroups::from_keys(encoded.collect::<PgResult<Vec<_>>>()?)));
    }
    let mut survey = ColumnSetAnalyzer {
        scope,
        columns: &columns,
        table_rows: sample.table_rows,
        distinct_counts: Vec::new(),
        functional_dependencies: Vec::new(),
    };
    survey.analyze_column_supersets(&[], &SampleValueGroups::from_keys(sample.rows.iter().map(|_| ())))?;
    let kept = |kind, mut items: Vec<ColumnSetStatistic>| {
        items.sort_by_key(|(set, _)| set.len());
        let texts: Vec<_> =
            items.into_iter().map(|(_, text)| text).filter(|_| object.stxkind.contains(&kind)).collect();
        if texts.is_empty() { Datum::Null } else { Datum::text(format!("{{{}}}", texts.join(", "))) }
    };
    Ok(PgStatisticExtData {
        stxoid: object.oid,
        stxdinherit: false,
        stxdndistinct: kept('d', survey.distinct_counts),
        stxddependencies: kept('f', survey.functional_dependencies),
        stxdmcv: if object.stxkind.contains(&'m') {
            most_common_combinations(desc, sample, &columns, target).to_datum()?
        } else {
            Datum::Null
        },
        stxdexpr: expression_statistics(scope, desc, sample, object.stxkeys.len(), target)?,
    })
}

/// Returns an array of `pg_statistic` rows for a statistics object's expressions, which are the columns of `desc` from
/// index `first` on.
fn expression_statistics(
    scope: &StatementScope<'_>,
    desc: &TupleDesc,
    sample: &RowSample,
    first: usize,
    statistics_target: usize,
) -> PgResult<Datum> {
    let catalog = scope.relation(PgStatistic::CATALOG.oid)?;
    let (type_oid, mut rows) = (catalog.class.reltype, Vec::new());
    for attno in (1..).take(desc.len()).skip(first) {
        let row = super::sample::statistics_row(
            scope,
            (0, 0),
            desc,
            &AnalyzedColumn { attno, statistics_target },
            sample,
        )?;
        let fields = row.to_datums().into();
        rows.push(Datum::Record(RecordValue { type_oid, desc: catalog.desc.clone(), fields }.into()));
    }
    Ok(if rows.is_empty() {
        Datum::Null
    } else {
        Datum::Array(ArrayValue::from_elems(type_oid, rows).into())
    })
}

fn most_common_combinations(
    desc: &TupleDesc,
    sample: &RowSample,
    columns: &[(i16, SampleValueGroups)],
    target: usize,
) -> McvList {
    let types: Vec<_> = desc.attrs.iter().map(|key| key.type_oid).collect();
    let mut groups = SampleValueGroups::from_keys(
        (0..sample.rows.len())
            .map(|row| columns.iter().map(|(_, key)| key.group_of_row[row]).collect::<Vec<_>>()),
    );
    // A count is significant if its standard error, for sampling without replacement, is below 20% of it.
    let (seen, all) = (sample.rows.len() as f64, sample.table_rows);
    let enough =
        if all > seen { seen * (all - seen) / (all - seen + 0.04 * seen * (all - 1.0)) } else { 0.0 };
    let mut items = Vec::new();
    for (row, values) in sample.rows.iter().enumerate() {
        let count = std::mem::take(&mut groups.sizes[groups.group_of_row[row]]) as f64;
        if count >= enough.max(1.0) && values.iter().all(fits_size_limit) {
            let base_frequency =
                columns.iter().map(|(_, key)| key.sizes[key.group_of_row[row]] as f64 / seen).product();
            items.push(McvItem { frequency: count / seen, base_frequency, values: values.clone() });
        }
    }
    items.sort_by(|a, b| {
        let keys = types.iter().zip(a.values.iter().zip(&b.values));
        keys.fold(b.frequency.total_cmp(&a.frequency), |order, (type_oid, (a, b))| {
            order.then_with(|| match (a.is_null(), b.is_null()) {
                (false, false) => compare::cmp(*type_oid, a, b),
                (a, b) => a.cmp(&b),
            })
        })
    });
    items.truncate(target);
    McvList { types, items }
}

pub(super) fn fits_size_limit(value: &Datum) -> bool {
    redoubt_access::value::encode_if_short(value, MAX_VALUE_BYTES).is_some()
}

/// A set of columns, with the text of its statistic.
type ColumnSetStatistic = (Vec<i16>, String);

struct ColumnSetAnalyzer<'a> {
    scope: &'a StatementScope<'a>,
    columns: &'a [(i16, SampleValueGroups)],
    table_rows: f64,
    distinct_counts: Vec<ColumnSetStatistic>,
    functional_dependencies: Vec<ColumnSetStatistic>,
}

impl ColumnSetAnalyzer<'_> {
    /// Computes statistics for every column set that is formed by adding later columns to `set`. A statistics object
    /// has at most eight columns, which bounds the number of sets.
    fn analyze_column_supersets(&mut self, set: &[i16], groups: &SampleValueGroups) -> PgResult<()> {
        let later =
            self.columns.iter().position(|(attno, _)| Some(attno) == set.last()).map_or(0, |at| at + 1);
        for (attno, column) in &self.columns[later..] {
            self.scope.session_info().backend.check_for_interrupts()?;
            let (set, groups) = (
                [set, &[*attno]].concat(),
                SampleValueGroups::from_keys(groups.group_of_row.iter().zip(&column.group_of_row)),
            );
            let list = set.iter().map(i16::to_string).collect::<Vec<_>>().join(", ");
            if set.len() > 1 {
                self.distinct_counts.push((
                    set.clone(),
                    format!("\"{list}\": {:.0}", groups.estimate_distinct(self.table_rows)),
                ));
            }
            for (implied, other) in self.columns.iter().filter(|(other, _)| !set.contains(other)) {
                let degree = groups.dependency_degree(other);
                if degree > 0.0 {
                    self.functional_dependencies
                        .push((set.clone(), format!("\"{list} => {implied}\": {degree:.6}")));
                }
            }
            self.analyze_column_supersets(&set, &groups)?;
        }
        Ok(())
    }
}

/// The sample's rows, grouped by equal values.
struct SampleValueGroups {
    group_of_row: Vec<usize>,
    sizes: Vec<usize>,
}

impl SampleValueGroups {
    fn from_keys<K: Hash + Eq>(keys: impl IntoIterator<Item = K>) -> SampleValueGroups {
        let (mut numbers, mut groups) =
            (HashMap::new(), SampleValueGroups { group_of_row: Vec::new(), sizes: Vec::new() });
        for key in keys {
            let number = *numbers.entry(key).or_insert(groups.sizes.len());
            groups.sizes.resize(numbers.len(), 0);
            groups.sizes[number] += 1;
            groups.group_of_row.push(number);
        }
        groups
    }

    /// Estimates the number of groups in the whole table, using the Haas and Stokes estimator.
    fn estimate_distinct(&self, table_rows: f64) -> f64 {
        let (rows, seen) = (self.group_of_row.len() as f64, self.sizes.len() as f64);
        let once = self.sizes.iter().filter(|size| **size == 1).count() as f64;
        (rows * seen / (rows - once + once * rows / table_rows)).min(table_rows).max(seen)
    }

    /// Returns the degree to which the column `other` functionally depends on the columns that define these groups of
    /// rows. That is the fraction of rows whose group has only one value of `other`.
    fn dependency_degree(&self, other: &SampleValueGroups) -> f64 {
        let (mut values, mut agreeing) = (vec![None; self.sizes.len()], self.sizes.clone());
        for (&group, &value) in self.group_of_row.iter().zip(&other.group_of_row) {
            if *values[group].get_or_insert(value) != value {
                agreeing[group] = 0;
            }
        }
        agreeing.iter().sum::<usize>() as f64 / self.group_of_row.len() as f64
    }
}
