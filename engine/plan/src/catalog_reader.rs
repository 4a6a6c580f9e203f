//! The implementation of [`PlanCatalog`] that reads the system catalogs.
//!
//! The catalogs store some expressions as SQL text: CHECK constraints, index expressions and generation expressions.
//! These are parsed and analyzed on demand, and plans keep the results.

mod bodies;
mod cache;
mod family_members;
mod foreign;
mod foreign_keys;
mod host;
mod hypothetical;
mod opclasses;
mod partition_cache;
mod partitions;
mod statistics;
mod support;
mod tree;
mod write_info;

pub use cache::PlannerCache;
pub use host::PlannerHost;
use partition_cache::PartitionCache;
pub use partitions::Partitions;
pub use statistics::SampledTable;

use crate::foreign::{RemoteStatement, RemoteTable};
use crate::hypothetical::HypotheticalIndexes;
use crate::metadata::*;
use redoubt_analyze::query::{Call, Expr};
use redoubt_analyze::{AnalyzeContext, ExpressionTableInfo, Params, analyze_default};
use redoubt_catalog::{
    BRIN, BTREE, CatalogView, GIN, GIST, HASH, HNSW, IVFFLAT, Index, RelKind, Relation, SPGIST,
};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{self, ExtensionSymbol, VectorIndexMethod};
use redoubt_functions::{Env, Oid, ScalarFn, SrfFn, collation, gin_class};
use std::sync::Arc;

/// Gives the planner access to the catalogs, through one statement's view of them.
pub struct CatalogReader<'a> {
    /// The statement's view of the catalogs.
    pub view: CatalogView<'a>,
    /// The session, for analyzing stored expressions.
    pub env: &'a dyn Env,
    /// The search path, for analyzing stored expressions.
    pub search_path: &'a [Oid],
    /// Supplies the information that is not in the catalogs.
    pub host: &'a dyn PlannerHost,
}

impl<'a> CatalogReader<'a> {
    fn relation(&self, relid: Oid) -> PgResult<Arc<Relation>> {
        let found = self.view.relation_by_oid(relid)?;
        found.ok_or_else(|| PgError::internal(format!("cache lookup failed for relation {relid}")))
    }

    /// Returns the context for analyzing stored expressions. Their names are schema-qualified, so the session's search
    /// path and privileges do not apply.
    fn analyze_context(&self) -> AnalyzeContext<'a> {
        const PG_CATALOG: Oid = 11;
        AnalyzeContext {
            catalog: self.view,
            env: self.env,
            search_path: &[PG_CATALOG],
            params: Params::default(),
        }
    }

    /// The C symbol of a function or of its language's handler, and whether it is strict.
    fn function_symbol(&self, oid: Oid) -> PgResult<(Arc<str>, bool)> {
        let proc = self.proc(oid)?;
        let proc =
            proc.ok_or_else(|| PgError::internal(format!("cache lookup failed for function {oid}")))?;
        Ok((proc.symbol().into(), proc.strict))
    }

    fn optional_function_symbol(&self, oid: Oid) -> PgResult<(Option<Arc<str>>, bool)> {
        if oid == 0 {
            return Ok((None, false));
        }
        self.function_symbol(oid).map(|(source, strict)| (Some(source), strict))
    }

    fn estimator_symbol(&self, oid: Oid) -> PgResult<Option<Arc<str>>> {
        if oid == 0 {
            return Ok(None);
        }
        Ok(self.view.proc_by_oid(oid)?.map(|proc| proc.prosrc.clone()))
    }

    fn table_shape(&self, relation: &Relation) -> ExpressionTableInfo {
        ExpressionTableInfo {
            name: relation.name.clone(),
            relid: relation.oid,
            desc: relation.desc.clone(),
            row_type: relation.class.reltype,
        }
    }

    /// Returns how the index's access method organizes values.
    fn index_form(&self, index: &Index) -> PgResult<IndexForm> {
        match index.method {
            BTREE => Ok(IndexForm::Btree),
            HASH => {
                let family = index.columns.first().map_or(0, |column| column.opfamily);
                Ok(IndexForm::Hash(self.hash_functions(family)?))
            }
            GIST | SPGIST => self.gist_index_form(index),
            redoubt_catalog::BLOOM => self.bloom_index_form(index),
            BRIN => self.brin_index_form(index),
            HNSW | IVFFLAT => self.vector_index_form(index),
            // Support function 2 is `extractValue`.
            GIN => Ok(IndexForm::Gin(self.operator_classes(index, 2, gin_class)?)),
            method => {
                let row = self.view.access_method_by_oid(method)?;
                let name = row.map_or_else(|| method.to_string(), |row| row.amname.to_string());
                Err(PgError::unsupported(format!("index access method \"{name}\"")))
            }
        }
    }

    fn vector_index_form(&self, index: &Index) -> PgResult<IndexForm> {
        let option = |name: &str, default| {
            index.options.iter().find_map(|text| text.strip_prefix(name)?.parse().ok()).unwrap_or(default)
        };
        let method = match index.method {
            HNSW => VectorIndexMethod::Hnsw {
                m: option("m=", 16),
                ef_construction: option("ef_construction=", 64),
            },
            _ => VectorIndexMethod::IvfFlat { lists: option("lists=", 100) },
        };
        let classes = self.operator_classes(index, 1, |symbol| match extension::lookup_symbol(symbol)? {
            ExtensionSymbol::Vector(class) => Some(class),
            _ => None,
        })?;
        let operator = self.distance_operator(index.columns[0].opfamily)?;
        Ok(IndexForm::Vector { method, class: classes[0], operator })
    }

    /// The operator classes of an index's key columns, found by the C symbol of one of their support functions.
    fn operator_classes<C>(
        &self,
        index: &Index,
        support: i16,
        find: impl Fn(&str) -> Option<C>,
    ) -> PgResult<Arc<[C]>> {
        let class = |column: &redoubt_catalog::IndexColumn| {
            let rows = self.view.procs_of_family(column.opfamily)?;
            let row = rows
                .iter()
                .find(|row| row.amprocnum == support && row.amproclefttype == column.input_type)
                .ok_or_else(|| PgError::internal(format!("missing support function {support}")))?;
            let (symbol, _) = self.function_symbol(row.amproc)?;
            find(&symbol).ok_or_else(|| {
                PgError::unsupported(format!("operator class of indexes with the support function {symbol}"))
            })
        };
        index.columns[..index.key_column_count].iter().map(class).collect()
    }

    /// The hash functions of an operator family, by type.
    fn hash_functions(&self, family: Oid) -> PgResult<Arc<[(Oid, crate::metadata::SupportFunction)]>> {
        /// Support function number of the 32-bit hash.
        const HASH_SUPPORT_NUMBER: i16 = 1;
        let rows = self.view.procs_of_family(family)?;
        let mut functions = Vec::new();
        for row in rows.iter().filter(|row| row.amprocnum == HASH_SUPPORT_NUMBER) {
            let (symbol, _) = self.function_symbol(row.amproc)?;
            let function = self.host.internal_function(&symbol);
            let function = function.ok_or_else(|| PgError::unsupported(format!("hash function {symbol}")))?;
            functions.push((row.amproclefttype, (function, row.amproc)));
        }
        Ok(functions.into())
    }

    /// Builds the description of an index that the planner and DML use.
    fn index_info(&self, relation: &Relation, index: &Index) -> PgResult<IndexInfo> {
        let mut info = self.index_info_without_storage(relation, index)?;
        if relation.kind != RelKind::PartitionedTable {
            (info.pages, info.height) = self.host.index_size(index)?;
        }
        info.valid = info.valid && self.host.is_index_valid_for_snapshot(index)?;
        Ok(info)
    }

    /// Keeps queries from using an index whose entries may not match the rows.
    fn invalidate_unreliable_index(&self, relation: &Relation, info: &mut IndexInfo) -> PgResult<()> {
        for column in &info.columns[..info.key_column_count] {
            let of_table = || column_type(&relation.desc, column.attno);
            let indexed = column.expr.as_ref().map_or_else(of_table, Expr::ty);
            info.valid &= !collation::nests_bpchar_or_oidvector_domain(self.env, indexed.type_oid)?;
        }
        info.valid &= !info.has_mutable_cast(self.env)?;
        Ok(())
    }

    fn index_info_without_storage(&self, relation: &Relation, index: &Index) -> PgResult<IndexInfo> {
        let shape = self.table_shape(relation);
        let form = self.index_form(index)?;
        let mut is_current = true;
        let mut columns = Vec::with_capacity(index.columns.len());
        for column in &index.columns {
            let expr = match &column.expression {
                None => None,
                Some(text) => {
                    let raw = redoubt_sql::parse_expression(text)?;
                    Some(redoubt_analyze::analyze_index_expression(&raw, &shape, self.analyze_context())?)
                }
            };
            let pretty = redoubt_analyze::DeparseContext {
                catalog: self.view,
                env: self.env,
                search_path: self.search_path,
                pretty: true,
            };
            let text =
                expr.as_ref().map(|expr| redoubt_analyze::deparse_key(expr, &shape, pretty)).transpose()?;
            let collator = self.view.key_collator(column.opfamily, column.type_oid, column.collation)?;
            if collator.is_some()
                && let Some(warning) = self.view.check_collation_version(column.type_oid, column.collation)?
            {
                self.env.send_notice(warning);
                is_current = false;
            }
            let (family, is_reversed) = self.key_family(index.method, column)?;
            columns.push(IndexColumn {
                collator,
                attno: column.attnum,
                expr,
                expr_text: text.map(Arc::from),
                type_oid: column.type_oid,
                family,
                opclass_input_type: column.input_type,
                collation: column.collation,
                descending: column.descending != is_reversed,
                nulls_first: column.nulls_first,
            });
        }
        let raw = index.predicate.as_ref().map(|text| redoubt_sql::parse_expression(text)).transpose()?;
        let predicate = raw
            .map(|raw| redoubt_analyze::analyze_index_predicate(&raw, &shape, self.analyze_context()))
            .transpose()?;
        let deduplicates = index.options.iter().find_map(|option| option.strip_prefix("deduplicate_items="));
        Ok(IndexInfo {
            oid: index.oid,
            name: index.name.clone(),
            file_number: index.node.0,
            form,
            columns,
            key_column_count: index.key_column_count,
            deduplicates: deduplicates.and_then(redoubt_functions::parse_bool).unwrap_or(true),
            unique: index.row.indisunique && !index.row.indisexclusion,
            period_column_and_table_names: (index.row.indisunique && index.row.indisexclusion).then(|| {
                let attnum = index.columns[index.key_column_count - 1].attnum;
                (relation.desc.attrs[attnum as usize - 1].name.clone(), relation.name.clone())
            }),
            nulls_not_distinct: index.row.indnullsnotdistinct,
            exclusion_operators: self.exclusion_operators(relation, index)?,
            primary: index.row.indisprimary,
            immediate: index.row.indimmediate,
            valid: index.row.indisvalid && index.row.indisready && is_current,
            ready: index.row.indisready,
            is_live: index.row.indislive,
            is_hypothetical: false,
            predicate,
            pages: 0,
            // The table's row count is used for the index until the index has a count of its own.
            tuples: -1.0,
            height: 0,
        })
    }
}

impl PlanCatalog for CatalogReader<'_> {
    fn prefetch_relations(&self, tables: &[Oid]) -> PgResult<()> {
        self.host.prefetch_relations(tables)
    }

    fn remote_table(&self, relid: Oid) -> PgResult<Option<RemoteTable>> {
        RemoteTable::from_catalog(self.view, &*self.relation(relid)?)
    }

    fn query_remote_value(
        &self,
        table: &RemoteTable,
        user: Oid,
        statement: RemoteStatement<'_>,
    ) -> PgResult<String> {
        self.host.query_remote_value(table, user, statement)
    }

    fn relation_size(&self, relid: Oid) -> PgResult<RelationSize> {
        let relation = self.relation(relid)?;
        /// The assumed size of a foreign table that has not been analyzed.
        const ASSUMED_FOREIGN_TABLE_PAGES: u32 = 10;
        let pages = match relation.kind {
            RelKind::ForeignTable => self
                .view
                .foreign_data_wrapper_with_handler(self.view.foreign_table(relation.oid)?.ftserver)
                .map(|_| match relation.class.reltuples < 0.0 {
                    true => ASSUMED_FOREIGN_TABLE_PAGES,
                    false => relation.class.relpages.unsigned_abs(),
                })?,
            _ if relation.has_storage() => self.host.relation_pages(&relation)?,
            _ => 0,
        };
        let (relpages, reltuples) = match self.host.sampled_stats(&relation)? {
            Some(sample) => (sample.pages as i32, sample.rows as f32),
            None => (relation.class.relpages, relation.class.reltuples),
        };
        Ok(RelationSize { pages, relpages, reltuples, all_visible_pages: relation.class.relallvisible })
    }

    fn indexes(&self, relid: Oid) -> PgResult<Vec<Arc<IndexInfo>>> {
        let relation = self.relation(relid)?;
        if relation.kind == RelKind::PartitionedTable {
            return Ok(Vec::new());
        }
        let mut all = Vec::new();
        for index in self.view.relation_indexes(&relation)?.iter() {
            let mut facts = self.index_info(&relation, index)?;
            self.invalidate_unreliable_index(&relation, &mut facts)?;
            all.push(Arc::new(facts));
        }
        Ok(all)
    }

    fn indexes_assuming(&self, relid: Oid, assumed: &HypotheticalIndexes) -> PgResult<Vec<Arc<IndexInfo>>> {
        self.assumed_indexes(relid, assumed)
    }

    fn inheritance_tree(&self, relid: Oid) -> PgResult<Option<Vec<MemberTable>>> {
        self.inheritance_tree_members(relid)
    }

    fn partition_info(&self, relid: Oid) -> PgResult<Arc<PartitionInfo>> {
        self.cached_partition_info(relid)
    }

    fn is_constrained_domain(&self, mut type_oid: Oid) -> PgResult<bool> {
        while redoubt_functions::builtin_type(type_oid).is_none_or(|info| info.typtype == 'd') {
            let found = self.view.require_type(type_oid)?;
            if found.row.typtype != 'd' {
                break;
            }
            if found.row.typnotnull || !self.view.domain_constraints(type_oid)?.is_empty() {
                return Ok(true);
            }
            type_oid = found.row.typbasetype;
        }
        Ok(false)
    }

    fn array_type(&self, element: Oid) -> PgResult<Option<Oid>> {
        self.view.array_type(element)
    }

    fn relation_name(&self, relid: Oid) -> PgResult<Arc<str>> {
        Ok(self.relation(relid)?.name.clone())
    }

    fn index_parents(&self, index: Oid) -> PgResult<Vec<Oid>> {
        self.index_ancestors(index)
    }

    fn extended_hash_function(
        &self,
        family: Oid,
        type_oid: Oid,
    ) -> PgResult<Option<crate::metadata::SupportFunction>> {
        /// Support function number of the 64-bit hash.
        const EXTENDED_HASH_SUPPORT_NUMBER: i16 = 2;
        let rows = self.view.procs_of_family(family)?;
        let row = rows
            .iter()
            .find(|row| row.amprocnum == EXTENDED_HASH_SUPPORT_NUMBER && row.amproclefttype == type_oid);
        let Some(row) = row else { return Ok(None) };
        let symbol = self.function_symbol(row.amproc)?.0;
        let may_be_old = crate::partition::JSONB_HASH_FUNCTIONS.contains(&&*symbol);
        let old = self.host.unmigrated_partition_hash().filter(|_| may_be_old);
        let function = self.host.internal_function(old.unwrap_or(&symbol));
        Ok(function.map(|function| (function, row.amproc)))
    }

    fn table_constraints(&self, relid: Oid) -> PgResult<Vec<TableConstraint>> {
        let table = self.relation(relid)?;
        if self.host.are_constraints_valid_for_snapshot(&table)? {
            self.read_table_constraints(&table)
        } else {
            Ok(Vec::new())
        }
    }

    fn proc(&self, oid: Oid) -> PgResult<Option<Arc<ProcInfo>>> {
        let Some(row) = self.view.proc_by_oid(oid)? else { return Ok(None) };
        let language = self.view.language_by_oid(row.prolang)?;
        Ok(Some(Arc::new(ProcInfo {
            name: row.proname.clone(),
            prosrc: row.prosrc.clone(),
            language: // Whatever it has been renamed to.
match language.map(|row| (row.lanispl, row.oid)) { Some((true, _)) => "plpgsql", Some((_, 12)) => "internal", Some((_, 13)) => "c", Some(_) => "sql", None => "" }.into(),
            cost: f64::from(row.procost),
            rows: f64::from(row.prorows),
            strict: row.proisstrict,
            properties: row.properties(),
            result_type: row.prorettype,
            support_function: self.estimator_symbol(row.prosupport)?,
        })))
    }

    fn internal_function(&self, source: &str) -> Option<ScalarFn> {
        self.host.internal_function(source)
    }

    fn internal_srf(&self, source: &str) -> Option<SrfFn> {
        self.host.internal_srf(source)
    }

    fn sql_body(&self, oid: Oid, arg_types: &[Oid]) -> PgResult<Option<SqlBody>> {
        self.analyze_sql_body(oid, arg_types)
    }

    fn operator(&self, oid: Oid) -> PgResult<Option<Arc<OperatorInfo>>> {
        self.host.cache().operators.get_or_read(self, oid, || {
            let Some(row) = self.view.operator_by_oid(oid)? else { return Ok(None) };
            Ok(Some(Arc::new(OperatorInfo {
                name: row.oprname.clone(),
                left_type: row.oprleft,
                right_type: row.oprright,
                proc_oid: row.oprcode,
                commutator: row.oprcom,
                negator: row.oprnegate,
                can_hash: row.oprcanhash,
                can_merge: row.oprcanmerge,
                restrict_estimator: self.estimator_symbol(row.oprrest)?,
                join_estimator: self.estimator_symbol(row.oprjoin)?,
            })))
        })
    }

    fn btree_families_of_operator(&self, operator: Oid) -> PgResult<Vec<Oid>> {
        let rows = self.view.families_of_operator(operator)?;
        Ok(rows.iter().filter(|row| row.amopmethod == BTREE).map(|row| row.amopfamily).collect())
    }

    fn btree_members(&self, operator: Oid) -> PgResult<Vec<BtreeMember>> {
        let rows = self.view.families_of_operator(operator)?;
        let btree = rows.iter().filter(|row| row.amopmethod == BTREE && row.amoppurpose == 's');
        /// The OID of the operator family `record_image_ops`. Its equality differs from the equality by which merge
        /// joins compare rows.
        const RECORD_IMAGE_OPS: Oid = 3194;
        Ok(btree
            .filter(|row| row.amopfamily != RECORD_IMAGE_OPS || row.amopstrategy != 3)
            .map(|row| BtreeMember {
                family: row.amopfamily,
                strategy: row.amopstrategy as u8,
                left_type: row.amoplefttype,
                right_type: row.amoprighttype,
            })
            .collect())
    }

    fn user_comparison_function(&self, family: Oid, type_oid: Oid) -> PgResult<Option<SupportFunction>> {
        self.view
            .user_comparison_function(family, type_oid)?
            .map(|oid| self.support_function(oid))
            .transpose()
    }

    fn operator_strategy(&self, operator: Oid, family: Oid) -> PgResult<Option<i16>> {
        let Some(member) = self.view.strategy_in_family(operator, family)? else { return Ok(None) };
        Ok(self.index_can_evaluate(&member)?.then_some(member.amopstrategy))
    }

    fn implied_conditions(&self, call: &Call, side: usize) -> PgResult<Vec<Expr>> {
        self.support_function_conditions(call, side)
    }

    fn btree_operator(&self, family: Oid, strategy: u8, left: Oid, right: Oid) -> PgResult<Oid> {
        self.view.family_operator(family, left, right, i16::from(strategy))
    }

    fn default_btree_family(&self, type_oid: Oid) -> PgResult<Oid> {
        Ok(self.view.sort_operators(type_oid)?.btree_family)
    }

    fn is_pattern_ops_family(&self, family: Oid) -> PgResult<bool> {
        self.view.is_pattern_ops_family(family)
    }

    fn range_bound_order(&self, range: Oid) -> PgResult<Option<(Oid, Oid)>> {
        let Some(range) = self.view.range_row(range)? else { return Ok(None) };
        Ok(self.view.opclass_by_oid(range.rngsubopc)?.map(|class| (class.opcfamily, range.rngcollation)))
    }

    fn in_range_symbol(&self, family: Oid, type_oid: Oid, offset: Oid) -> PgResult<Option<Arc<str>>> {
        /// Support function number of `in_range` in B-tree families.
        const IN_RANGE_SUPPORT_NUMBER: i16 = 3;
        let rows = self.view.procs_of_family(family)?;
        let found = rows.iter().find(|row| {
            row.amprocnum == IN_RANGE_SUPPORT_NUMBER
                && row.amproclefttype == type_oid
                && row.amprocrighttype == offset
        });
        found.map(|row| Ok(self.function_symbol(row.amproc)?.0)).transpose()
    }

    fn is_hashable(&self, type_oid: Oid) -> PgResult<bool> {
        Ok(self.view.sort_operators(type_oid)?.hashable)
    }

    fn aggregate_info(&self, proc_oid: Oid) -> PgResult<Option<Arc<AggregateInfo>>> {
        let Some(row) = self.view.aggregate(proc_oid)? else { return Ok(None) };
        let (transition, transition_strict) = self.function_symbol(row.aggtransfn)?;
        let (finalizer, final_strict) = self.optional_function_symbol(row.aggfinalfn)?;
        let moving_aggregate = if row.aggmtransfn == 0 {
            None
        } else {
            let (transition_symbol, transition_strict) = self.function_symbol(row.aggmtransfn)?;
            let (final_symbol, final_strict) = self.optional_function_symbol(row.aggmfinalfn)?;
            let forward = AggregateInfo {
                transition_symbol,
                transition_proc: row.aggmtransfn,
                transition_strict,
                transition_type: row.aggmtranstype,
                final_symbol,
                final_proc: row.aggmfinalfn,
                final_strict,
                final_extra: row.aggmfinalextra,
                initial_value: row.aggminitval.clone(),
                kind: row.aggkind,
                sort_operator: 0,
                moving_aggregate: None,
            };
            let inverse_symbol = self.function_symbol(row.aggminvtransfn)?.0;
            Some(Box::new(MovingAggregateInfo { forward, inverse_symbol, inverse_proc: row.aggminvtransfn }))
        };
        Ok(Some(Arc::new(AggregateInfo {
            transition_symbol: transition,
            transition_proc: row.aggtransfn,
            transition_strict,
            transition_type: row.aggtranstype,
            final_symbol: finalizer,
            final_proc: row.aggfinalfn,
            final_strict,
            final_extra: row.aggfinalextra,
            initial_value: row.agginitval.clone(),
            kind: row.aggkind,
            sort_operator: row.aggsortop,
            moving_aggregate,
        })))
    }

    fn table_write_info(&self, relid: Oid) -> PgResult<Arc<TableWriteInfo>> {
        let relation = self.relation(relid)?;
        Ok(Arc::new(self.build_write_info(&relation)?))
    }

    fn virtual_columns(&self, relid: Oid) -> PgResult<redoubt_analyze::VirtualColumns> {
        redoubt_analyze::VirtualColumns::load(&*self.relation(relid)?, self.analyze_context())
    }

    fn column_default(&self, relid: Oid, attno: i16) -> PgResult<Option<Expr>> {
        let relation = self.relation(relid)?;
        let Some(default) = relation.column_default(attno) else { return Ok(None) };
        let raw = redoubt_sql::parse_expression(&default.expression)?;
        let column = &relation.desc.attrs[attno as usize - 1];
        analyze_default(&raw, column, self.analyze_context()).map(Some)
    }

    fn has_privileges(&self, needed: &crate::node::RequiredPrivileges) -> PgResult<bool> {
        self.host.has_privileges(needed)
    }

    fn inherited_stats(&self, relid: Oid, attno: i16) -> PgResult<Option<Arc<ColumnStats>>> {
        self.stored_stats(relid, attno, true)
    }

    fn extended_stats(
        &self,
        relid: Oid,
        inherited: bool,
    ) -> PgResult<Vec<crate::extended_stats::ExtendedStats>> {
        self.stored_extended_stats(relid, inherited)
    }

    fn column_stats(&self, relid: Oid, attno: i16) -> PgResult<Option<Arc<ColumnStats>>> {
        // There are no stored statistics before the first ANALYZE, which also sets `reltuples`.
        let relation = self.relation(relid)?;
        if relation.class.reltuples < 0.0 {
            return Ok(self
                .host
                .sampled_stats(&relation)?
                .and_then(|sample| sample.columns.get(usize::try_from(attno - 1).ok()?)?.clone()));
        }
        self.stored_stats(relid, attno, false)
    }
}
