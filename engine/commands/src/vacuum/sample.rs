//! ANALYZE: takes a random sample of a table's rows, and writes the resulting statistics to `pg_statistic` and
//! `pg_class`.

use super::foreign::sample_foreign_table;
use super::tree::{analyze_inheritance_tree, schema_name};
use super::{VacuumCommandOptions, VacuumTarget, lock_target, report_info};
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::PgStatistic;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::extension::{self, EXTENSION_SUMMARY_STAKIND, ExtensionSymbol};
use redoubt_functions::{ArrayValue, Datum, Oid, TupleDesc};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::statistics::column_statistics::ColumnStatistics;
use redoubt_statement::statistics::sampling::{AnalyzedColumn, RowSample, SAMPLE_ROWS_PER_TARGET_UNIT};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_txn::progress::{Command, ProgressParam};
use redoubt_version::Behavior;
use std::sync::Arc;

/// `pg_class.oid` of `pg_statistic`.
const PG_STATISTIC: Oid = 2619;
/// The `pg_statistic.stakind` code of a list of most common values.
const STAKIND_MCV: i16 = 1;
const STAKIND_HISTOGRAM: i16 = 2;
const STAKIND_CORRELATION: i16 = 3;
/// The `pg_stat_progress_analyze` phase code for acquiring sample rows.
const PHASE_SAMPLING: u32 = 1;
const PHASE_SAMPLING_INHERITED: u32 = 2;
const PHASE_COMPUTING_STATS: u32 = 3;
const PHASE_COMPUTING_EXTENDED_STATS: u32 = 4;

pub(super) fn analyze_table(
    tx: Transaction<'_>,
    target: &VacuumTarget,
    options: VacuumCommandOptions,
) -> PgResult<()> {
    if tx.session_info.backend.progress.read_if_running(Command::Analyze).is_some()
        || super::full::is_in_vacuum_full(tx)
    {
        let message = "ANALYZE cannot be executed from VACUUM or ANALYZE";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let Some(relation) = lock_target(tx, target, LockMode::ShareUpdateExclusive, options, "analyze")? else {
        return Ok(());
    };
    if relation.oid == PG_STATISTIC {
        // Skip `pg_statistic` itself, whose value columns mix all types. PostgreSQL also skips it silently.
        return Ok(());
    }
    let began = std::time::Instant::now();
    let backend = &tx.session_info.backend;
    let is_partitioned = relation.kind == RelKind::PartitionedTable;
    let phase = if is_partitioned { PHASE_SAMPLING_INHERITED } else { PHASE_SAMPLING };
    let _shown =
        backend.start_progress(Command::Analyze, relation.oid, &[(ProgressParam::ANALYZE_PHASE, phase)]);
    let scope = StatementScope::current(tx)?;
    let columns = columns_to_analyze(tx, &relation, &target.attnums);
    if is_partitioned {
        if options.verbose {
            let place = format!("{}.{}", schema_name(&scope, &relation)?, relation.name);
            report_info(tx, format!("analyzing \"{place}\" inheritance tree"));
        }
        let rows = analyze_inheritance_tree(&scope, &relation, &columns, options)?;
        // A partitioned table has no pages, which PostgreSQL records as -1.
        scope.store().set_relation_size(relation.oid, -1, rows as f32, 0)?;
        if Behavior::DetailedStatistics.is_enabled() {
            tx.count_analyze((relation.database, relation.oid), 0.0, began.elapsed());
        }
        return tx.txn().advance_command();
    }
    let most = super::extended::highest_statistics_target(&scope, &relation, &columns)?;
    let wanted = most * SAMPLE_ROWS_PER_TARGET_UNIT;
    let rows = match relation.kind {
        RelKind::ForeignTable => sample_foreign_table(tx, &relation, wanted)?,
        _ => redoubt_buffer::run_blocking(|| tx.sample_rows(&scope, &relation, wanted))?,
    };
    if options.verbose {
        let place = format!("{}.{}", schema_name(&scope, &relation)?, relation.name);
        report_info(tx, format!("analyzing \"{place}\""));
        let total = format!("{:.0} estimated total rows in {} pages", rows.table_rows, rows.table_pages);
        report_info(tx, format!("\"{}\": {} rows in sample, {total}", relation.name, rows.rows.len()));
    }
    backend.progress.set(ProgressParam::ANALYZE_PHASE, PHASE_COMPUTING_STATS);
    // An empty sample gives no column statistics.
    for column in columns.iter().filter(|_| !rows.rows.is_empty()) {
        store_statistics(&scope, &relation, column, &rows, false)?;
    }
    backend.progress.set(ProgressParam::ANALYZE_PHASE, PHASE_COMPUTING_EXTENDED_STATS);
    super::extended::analyze_statistics_objects(&scope, &relation, &columns, &rows, false)?;
    let visible =
        if relation.has_storage() { scope.open(relation.oid)?.heap.all_visible_blocks()? } else { 0 };
    let store = scope.store();
    store.set_relation_size(relation.oid, rows.table_pages as i32, rows.table_rows as f32, visible as i32)?;
    for index in scope.catalog().relation_indexes(&relation)? {
        let pages = index.open(scope.engine())?.nblocks();
        let mut keys = columns_to_analyze(tx, &*scope.relation(index.oid)?, &[]);
        keys.retain(|_| target.attnums.is_empty());
        let entries = super::indexes::analyze_index(&scope, &relation, &index, &keys, &rows)?;
        store.set_relation_size(index.oid, pages as i32, entries as f32, 0)?;
    }
    if relation.class.relhassubclass {
        backend.progress.set(ProgressParam::ANALYZE_PHASE, PHASE_SAMPLING_INHERITED);
        analyze_inheritance_tree(&scope, &relation, &columns, options)?;
    }
    tx.count_analyze((relation.database, relation.oid), rows.table_rows, began.elapsed());
    tx.txn().advance_command()
}

fn columns_to_analyze(tx: Transaction<'_>, relation: &Relation, asked: &[i16]) -> Vec<AnalyzedColumn> {
    let default = tx.settings.int(Parameter::DefaultStatisticsTarget);
    let column = |attno: i16| {
        let attribute = &relation.attributes[attno as usize - 1];
        let target = if attribute.attstattarget < 0 { default } else { attribute.attstattarget.into() };
        AnalyzedColumn { attno, statistics_target: target as usize }
    };
    (1..=relation.desc.len() as i16)
        .filter(|attno| !relation.desc.attrs[*attno as usize - 1].dropped)
        .filter(|attno| !relation.desc.attrs[*attno as usize - 1].is_virtual())
        .filter(|attno| asked.is_empty() || asked.contains(attno))
        .map(column)
        .filter(|column| column.statistics_target > 0)
        .collect()
}

/// Computes and stores a column's statistics, for the table's own rows or, if `inherited`, including its descendants.
pub(super) fn store_statistics(
    scope: &StatementScope<'_>,
    relation: &Relation,
    column: &AnalyzedColumn,
    rows: &RowSample,
    inherited: bool,
) -> PgResult<()> {
    let attno = column.attno;
    let mut row = statistics_row(scope, (relation.oid, attno), &relation.desc, column, rows)?;
    row.stainherit = inherited;
    // The column's `n_distinct` option overrides the estimate, unless it is 0.
    let option = if inherited { "n_distinct_inherited=" } else { "n_distinct=" };
    let mut options = relation.attributes[attno as usize - 1].attoptions.iter().flatten();
    let said = options.find_map(|text| text.strip_prefix(option)?.parse::<f32>().ok());
    row.stadistinct = said.filter(|said| *said != 0.0).unwrap_or(row.stadistinct);
    Ddl::new(scope.store(), &scope.search_path).replace_statistics(&row)
}

/// One of the five general-purpose statistics slots of a `pg_statistic` row.
#[derive(Default)]
pub(super) struct StatisticsSlot {
    kind: i16,
    operator: Oid,
    numbers: Option<Vec<f32>>,
    values: Option<ArrayValue>,
}

impl StatisticsSlot {
    pub(super) fn new(
        kind: i16,
        operator: Oid,
        numbers: Option<Vec<f64>>,
        values: Option<ArrayValue>,
    ) -> StatisticsSlot {
        let numbers = numbers.map(|numbers| numbers.into_iter().map(|number| number as f32).collect());
        StatisticsSlot { kind, operator, numbers, values }
    }
}

#[derive(Default)]
struct StatisticsSlots {
    used_count: usize,
    slots: [StatisticsSlot; 5],
}

impl StatisticsSlots {
    fn add(&mut self, slot: StatisticsSlot) {
        self.slots[self.used_count] = slot;
        self.used_count += 1;
    }

    fn into_statistics_row(
        self,
        relid: Oid,
        attno: i16,
        statistics: &ColumnStatistics,
        collation: Oid,
    ) -> PgStatistic {
        let [one, two, three, four, five] = self.slots;
        let collation_of = |slot: &StatisticsSlot| if slot.kind == 0 { 0 } else { collation };
        let values =
            |values: Option<ArrayValue>| values.map_or(Datum::Null, |values| Datum::Array(Arc::new(values)));
        PgStatistic {
            starelid: relid,
            staattnum: attno,
            stainherit: false,
            stanullfrac: statistics.null_fraction as f32,
            stawidth: statistics.average_width,
            stadistinct: statistics.n_distinct as f32,
            stakind1: one.kind,
            stakind2: two.kind,
            stakind3: three.kind,
            stakind4: four.kind,
            stakind5: five.kind,
            staop1: one.operator,
            staop2: two.operator,
            staop3: three.operator,
            staop4: four.operator,
            staop5: five.operator,
            stacoll1: collation_of(&one),
            stacoll2: collation_of(&two),
            stacoll3: collation_of(&three),
            stacoll4: collation_of(&four),
            stacoll5: collation_of(&five),
            stanumbers1: one.numbers,
            stanumbers2: two.numbers,
            stanumbers3: three.numbers,
            stanumbers4: four.numbers,
            stanumbers5: five.numbers,
            stavalues1: values(one.values),
            stavalues2: values(two.values),
            stavalues3: values(three.values),
            stavalues4: values(four.values),
            stavalues5: values(five.values),
        }
    }
}

pub(super) fn statistics_row(
    scope: &StatementScope<'_>,
    (table, attno): (Oid, i16),
    desc: &TupleDesc,
    column: &AnalyzedColumn,
    rows: &RowSample,
) -> PgResult<PgStatistic> {
    let at = column.attno as usize - 1;
    let (attribute, statistics) = (&desc.attrs[at], &scope.tx.column_statistics(scope, desc, column, rows)?);
    let array = |values| Some(ArrayValue::from_elems(attribute.type_oid, values));
    let operators = scope.catalog().sort_operators(attribute.type_oid)?;
    let mut slots = StatisticsSlots::default();
    if !statistics.most_common_values.is_empty() {
        let (values, fractions) =
            statistics.most_common_values.iter().cloned().unzip::<_, _, Vec<_>, Vec<f64>>();
        slots.add(StatisticsSlot::new(STAKIND_MCV, operators.equal, Some(fractions), array(values)));
    }
    if !statistics.histogram.is_empty() {
        slots.add(StatisticsSlot::new(
            STAKIND_HISTOGRAM,
            operators.less,
            None,
            array(statistics.histogram.clone()),
        ));
    }
    if let Some(correlation) = statistics.correlation {
        slots.add(StatisticsSlot::new(STAKIND_CORRELATION, operators.less, Some(vec![correlation]), None));
    }
    let values = Vec::from_iter(rows.rows.iter().map(|row| &row[at]).filter(|value| !value.is_null()));
    super::elements::type_specific_slots(scope, &values, column.statistics_target)?
        .into_iter()
        .for_each(|slot| slots.add(slot));
    let catalog = scope.catalog();
    let analyzer = catalog.require_type(attribute.type_oid)?.typanalyze;
    if let Some(ExtensionSymbol::Analyze(summarize)) =
        catalog.proc_by_oid(analyzer)?.and_then(|proc| extension::lookup_symbol(&proc.prosrc))
    {
        slots.add(StatisticsSlot {
            kind: EXTENSION_SUMMARY_STAKIND,
            numbers: Some(summarize(&values, column.statistics_target)?),
            ..StatisticsSlot::default()
        });
    }
    Ok(slots.into_statistics_row(table, attno, statistics, attribute.collation))
}
